import { parseAddress } from '@quarry/network';
import type { Abortable, Clock } from '@quarry/runtime';
import type { Config } from '../../config/config.ts';
import { readWatchRules } from '../../config/watch-rules.ts';
import { listenAddress } from '../../control/sockets.ts';
import { probeGlance } from '../../gateway/probe-glance.ts';
import { withCaCertificates } from '../../node/image-sources.ts';

/**
 * Validates the settings that a daemon otherwise parses only at startup, and resolves to a list of warnings. An
 * unreachable Glance is only a warning, because the outage may be temporary. Opens no ports and changes no files, so it
 * is safe to run alongside the daemon.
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
  return problem === undefined ? [] : [`${problem}. Check this address and origin.caFile`];
}
