import { lazySocketPath } from '@quarry/files/protocol';
import { parseAddress, peerOfAddress } from '@quarry/network';
import { messageOf } from '@quarry/runtime';
import { showTcp, tcpOf } from '../cluster/explain-connection.ts';
import { portsOf } from '../cluster/listen-ports.ts';
import { ConfigError } from '../config/config.ts';
import type { Config } from '../config/config.ts';
import { checkSocketPath } from '../control/sockets.ts';
import { checkCaCertificates, withCaCertificates } from './image-sources.ts';

/**
 * Completes the validation that `loadConfig` begins, with the checks that are too expensive for every command. Startup,
 * a reload, `quarry join` and `quarry config check` all call this, so that they accept the same settings. Opens no
 * ports and changes no files.
 * @throws ConfigError, ControlError CONTROL_BAD_SOCKET, SeederError SEEDER_BAD_POLICY
 */
export async function validateConfig(config: Config): Promise<void> {
  checkAddresses(config.network);
  checkPortConflicts(config);
  checkSocketPath(config.control.socket);
  checkSocketPath(lazySocketPath(config.control.socket));
  if (config.gateway.glance !== '') checkCaCertificates(withCaCertificates(config).origin);
  if (config.watch.policyFile === '' && config.watch.hours.length === 0) return;
  // Imported on demand, so that a node does not load the seeder's code.
  const { readWatchRules } = await import('../config/watch-rules.ts');
  readWatchRules(config.watch);
}

function checkAddresses(network: Config['network']): void {
  for (const name of ['listen', 'announce', 'bootstrap', 'bulkListen', 'bulkAnnounce'] as const) {
    const key = `network.${name}`;
    for (const address of network[name]) {
      const problem = findAddressProblem(address);
      if (problem !== undefined) throw new ConfigError('CONFIG_BAD_VALUE', `${key}: ${problem}`, { details: { key } });
    }
  }
}

function findAddressProblem(address: string): string | undefined {
  try {
    peerOfAddress(parseAddress(address));
  } catch (error) {
    return messageOf(error);
  }
  if (tcpOf(address)) return undefined;
  return `${JSON.stringify(address)} must start with a host and a port, as in /ip4/192.0.2.7/tcp/4747`;
}

function checkPortConflicts(config: Config): void {
  const ports = portsOf(config).filter(({ port }) => port !== 0);
  for (const [index, one] of ports.entries()) {
    const other = ports.slice(0, index).find(({ host, port }) => port === one.port && overlaps(host, one.host));
    if (!other) continue;
    throw new ConfigError(
      'CONFIG_BAD_VALUE',
      `${one.setting} (${showTcp(one)}) uses the same port as ${other.setting} (${showTcp(other)}). Choose another port. By default, network.bulkListen uses the port after the one in network.listen`,
      { details: { key: one.setting } },
    );
  }
}

/** Whether two listen addresses are equal, or one is the wildcard address of the other's family. */
function overlaps(host: string, other: string): boolean {
  const wildcardOf = (address: string): string => (address.includes(':') ? '::' : '0.0.0.0');
  return host === other || host === wildcardOf(other) || other === wildcardOf(host);
}
