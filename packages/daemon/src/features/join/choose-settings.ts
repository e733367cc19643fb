import { resolve } from 'node:path';
import { findNovaUrl } from '@quarry/nova/host';
import { isCertificateError, messageOf, within } from '@quarry/runtime';
import { CliError } from '../../cli/cli-error.ts';
import type { GivenSettings, Session } from '../../cli/feature-cli.ts';
import { DEFAULT_GATEWAY, type Config } from '../../config/config.ts';
import { novaKeyOf, novaSectionOf } from '../../config/nova-section.ts';
import { withCaCertificates } from '../../node/image-sources.ts';

const FIND_NOVA_MS = 10_000;

/**
 * Discovers the Nova API and returns the `nova.url` setting, which enables fast unshelves. Returns no settings if
 * `nova.url` is already configured.
 */
export async function findNova({ clock, signal, terminal }: Session, config: Config): Promise<GivenSettings> {
  const { glance } = config.gateway;
  if (glance === '')
    throw new CliError('CLI_BAD_ARGUMENT', '--fast-unshelve requires the Glance endpoint: add --glance URL');
  if (novaSectionOf(config).url !== '') return {};
  const endpoint = { url: glance, caFile: withCaCertificates(config).origin.caFile };
  const finding = within(clock, FIND_NOVA_MS, signal, (options) => findNovaUrl(endpoint, options));
  const url = await finding.catch((cause: unknown) => {
    signal.throwIfAborted();
    throw explainMissingNova(cause);
  });
  terminal.note(`Found the Nova API at ${url}.`);
  return { [novaKeyOf('url')]: url };
}

function explainMissingNova(cause: unknown): CliError {
  const errors: readonly unknown[] = cause instanceof AggregateError ? cause.errors : [cause];
  const message = errors.some(isCertificateError)
    ? "this host does not trust the TLS certificate on the Glance host. Check the certificate's name and validity dates, and add its CA to this host's trust store or set origin.caFile"
    : 'no Nova API responded on the Glance host. Add --unshelve-nova URL, using the endpoint from "openstack endpoint list --service nova" up to and including "/v2.1"';
  const details = { lines: errors.map(messageOf) };
  return new CliError('CLI_BAD_ARGUMENT', `${message}. Nothing was changed on this host`, { details });
}

/**
 * Returns the settings given on the command line. Paths are made absolute, because the daemon has a different working
 * directory.
 */
export function chosenSettings(flags: GivenSettings, { node, control, gateway }: Config): GivenSettings {
  const needsGateway = 'gateway.glance' in flags && !('gateway.listen' in flags);
  return {
    ...flags,
    ...('node.dataDirectory' in flags && { 'node.dataDirectory': node.dataDirectory }),
    ...('control.socket' in flags && { 'control.socket': resolve(control.socket) }),
    ...(needsGateway && ['', DEFAULT_GATEWAY].includes(gateway.listen) && { 'gateway.listen': DEFAULT_GATEWAY }),
  };
}
