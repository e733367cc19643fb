import type { Abortable, Clock } from '@quarry/runtime';
import type { Config } from '../../config/config.ts';
import { probeGlance } from '../../gateway/probe-glance.ts';
import { withCaCertificates } from '../../node/image-sources.ts';
import { validateConfig } from '../../node/validate-config.ts';

/**
 * Validates the settings as a daemon does at startup, and resolves to a list of warnings. An unreachable Glance is only
 * a warning, because the outage may be temporary. Opens no ports and changes no files, so it is safe to run alongside
 * the daemon.
 * @throws the errors of `validateConfig`
 */
export async function checkConfig(
  config: Config,
  { clock, signal }: Abortable & { readonly clock: Clock },
): Promise<string[]> {
  await validateConfig(config);
  const { glance } = config.gateway;
  const { caFile } = withCaCertificates(config).origin;
  const problem = glance === '' ? undefined : await probeGlance(clock, { glance, caFile }, { signal });
  return problem === undefined ? [] : [`${problem}. Check this address and origin.caFile`];
}
