import { isIP } from 'node:net';
import { parseHostAndPort, textList, type SettingKind } from './value-kind.ts';

const MAX_PORT = 65_535;

/**
 * One or more addresses to listen on, converted to multiaddrs. Each is a port (on all interfaces), `IP:port`,
 * `localhost:port` or a multiaddr. A multiaddr is validated only when the daemon starts.
 */
export const listenAddresses: SettingKind<readonly string[]> = {
  description: 'a port, an address such as "192.0.2.7:4747", a multiaddr, or a list of these',
  parse(raw) {
    const words = textList.parse(Array.isArray(raw) ? raw.map(portAsText) : portAsText(raw));
    const addresses = words?.map(multiaddrsOf);
    return addresses?.every((one) => one !== undefined) ? addresses.flat() : undefined;
  },
  show: (value) => textList.show(value),
};

function portAsText(raw: unknown): unknown {
  return typeof raw === 'number' ? String(raw) : raw;
}

function multiaddrsOf(word: string): readonly string[] | undefined {
  if (word.startsWith('/')) return [word];
  if (/^\d+$/.test(word)) {
    const port = Number(word);
    return port <= MAX_PORT ? [`/ip4/0.0.0.0/tcp/${port}`, `/ip6/::/tcp/${port}`] : undefined;
  }
  const address = parseHostAndPort(word);
  if (!address) return undefined;
  const ip = address.host === 'localhost' ? '127.0.0.1' : address.host;
  const version = isIP(ip);
  return version === 0 ? undefined : [`/ip${version}/${ip}/tcp/${address.port}`];
}
