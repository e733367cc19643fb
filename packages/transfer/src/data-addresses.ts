import { isIP } from 'node:net';
import type { SegmentSource } from '@quarry/content';
import { SwarmError } from '@quarry/network/messages';

export interface Endpoint {
  readonly host: string;
  readonly port: number;
}

/** Maximum number of endpoints to try for one source. */
const MAX_ENDPOINTS = 8;
const MULTIADDR = /^\/(?:ip[46]|dns[46]?)\/([\w.:-]{1,253})\/tcp\/(\d{1,5})(?:\/|$)/;
const DATA_ADDRESS = /^(?:\[([\da-f:.]+)\]|([\w.-]{0,253})):(\d{1,5})$/i;

/** Parses a TCP multiaddr from the configuration. Throws SWARM_BAD_ADDRESS if it is invalid. */
export function parseEndpoint(multiaddr: string): Endpoint {
  const [, host = '', port] = MULTIADDR.exec(multiaddr) ?? [];
  if (Number(port) < 2 ** 16 && (!multiaddr.startsWith('/ip') || isIP(host))) return { host, port: Number(port) };
  throw new SwarmError(
    'SWARM_BAD_ADDRESS',
    `${JSON.stringify(multiaddr)} is not a valid data port address. Example: /ip4/192.0.2.7/tcp/4748`,
  );
}

/** Formats an endpoint for `Transfer.addresses`. */
export function dataAddressOf({ host, port }: Endpoint): string {
  if (host === '0.0.0.0' || host === '::') return `:${port}`;
  return host.includes(':') ? `[${host}]:${port}` : `${host}:${port}`;
}

/**
 * Lists the endpoints on which a source may be listening, skipping invalid addresses. `connectedHost` is the address at
 * which libp2p is currently connected to the source.
 */
export function endpointsOf(source: SegmentSource, connectedHost: string | undefined): Endpoint[] {
  const hosts = [connectedHost, ...source.addresses.map((address) => MULTIADDR.exec(address)?.[1])];
  const endpoints = new Map<string, Endpoint>();
  for (const address of source.dataAddresses) {
    const [, ip6, name, digits] = DATA_ADDRESS.exec(address) ?? [];
    const port = Number(digits);
    if (!(port > 0 && port < 2 ** 16)) continue;
    for (const host of name === '' ? hosts : [ip6 ?? name]) if (host) endpoints.set(`${host}/${port}`, { host, port });
  }
  return [...endpoints.values()].slice(0, MAX_ENDPOINTS);
}
