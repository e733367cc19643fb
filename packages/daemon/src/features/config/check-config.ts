import { parseAddress } from '@quarry/network';
import type { Abortable, Clock } from '@quarry/runtime';
import type { Config } from '../../config/config.ts';
import { readWatchRules } from '../../config/watch-rules.ts';
import { listenAddress } from '../../control/sockets.ts';
import { probeGlance } from '../../gateway/probe-glance.ts';
import { withCaCertificates } from '../../node/image-sources.ts';

/**
 * Checks the values that a daemon parses only when it starts. Resolves to warnings: a Glance that does not answer may
 * only be down at the moment. Opens no port and changes no file, so it can run beside the daemon.
 * @throws ConfigError, SwarmError SWARM_BAD_ADDRESS, ControlError CONTROL_BAD_SOCKET, SeederError SEEDER_BAD_POLICY
 */
export async function checkConfig(
  config: Config,
  { clock, signal }: Abortable & { readonly clock: Clock },
): Promise<string[]> {
  const { listen, announce, bootstrap, bulkListen, bulkAnnounce } = config.network;
  for (const address of [listen, announce, bootstrap, bulkListen, bulkAnnounce].flat()) parseAddress(address);
  if (config.control.metricsListen !== '') listenAddress(config.control.metricsListen, 'control.metricsListen');
  readWatchRules(config.watch);
  const { glance } = config.gateway;
  const { caFile } = withCaCertificates(config).origin;
  const problem = glance === '' ? undefined : await probeGlance(clock, { glance, caFile }, { signal });
  return problem === undefined ? [] : [`${problem}. Check this address, and origin.caFile`];
}
