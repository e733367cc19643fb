import { parseNovaSettings, readFilesOfProcess, readNovaFiles } from '@quarry/nova/host';
import type { Abortable, Clock } from '@quarry/runtime';
import { findNovaComputes, hasNewerSettings, isAddressOf, isGateway } from '../../common/nova-endpoint.ts';
import type { Config } from '../../config/config.ts';
import { novaSectionOf } from '../../config/nova-section.ts';
import { parseHostAndPort } from '../../config/value-kind.ts';

/**
 * Resolves to one line for each reason that Nova on this host still depends on the gateway. `root` is the host's root
 * directory. If nova-compute is stopped, its settings are read from /etc/nova, so a stopped container is not detected.
 */
export async function findNovaUse(
  { config, clock, root }: { readonly config: Config; readonly clock: Clock; readonly root: string },
  { signal }: Abortable,
): Promise<string[]> {
  const gateway = parseHostAndPort(config.gateway.listen);
  const processes = await findNovaComputes(root, novaSectionOf(config).instancesPath);
  const reading = processes.length > 0 ? processes.map(readFilesOfProcess) : [readNovaFiles({ root })];
  const leadsToGateway = async (address: string): Promise<boolean> => {
    const url = URL.parse(address);
    if (!url) return false;
    if (gateway && isAddressOf(gateway, url)) return true;
    // Probing also detects a gateway behind a proxy, and the standby of a node that has lost its settings.
    return await isGateway(clock, { url, caFile: config.origin.caFile }, { signal }).catch(() => false);
  };
  const lines = new Set<string>();
  for (const { texts } of await Promise.all(reading)) {
    const { text, list } = parseNovaSettings(texts);
    const name = list('glance.api_servers').length === 0 ? 'endpoint_override' : 'api_servers';
    if ((await Promise.all(list(`glance.${name}`).map(leadsToGateway))).includes(true))
      lines.add(
        `Nova is using the gateway. Remove "${name} = ${text(`glance.${name}`)}" from the [glance] section of nova.conf, and restart nova-compute`,
      );
  }
  if (lines.size > 0 || !gateway) return [...lines];
  for (const process of processes)
    if (await hasNewerSettings(root, process))
      return [
        'Nova may still be using the gateway, because nova.conf has changed since nova-compute started. Restart nova-compute',
      ];
  return [];
}
