import { BlockList, isIP } from 'node:net';

export type Environment = Readonly<Record<string, string | undefined>>;

/** The proxy through which curl would request `url` (curl(1), "Environment"). Undefined: none. */
export function proxyFor({ protocol, hostname }: URL, env: Environment): string | undefined {
  const ofScheme = protocol === 'https:' ? env.https_proxy || env.HTTPS_PROXY : env.http_proxy;
  const proxy = ofScheme || env.all_proxy || env.ALL_PROXY;
  const exceptions = (env.no_proxy || env.NO_PROXY || '').split(/[,\s]+/);
  if (!proxy || exceptions.some((exception) => covers(plain(exception), plain(hostname)))) return undefined;
  return proxy.includes('://') ? proxy.replace(/^socks5h:/, 'socks5:') : `http://${proxy}`;
}

function plain(host: string): string {
  return host.toLowerCase().replace(/^[.[]|[.\]]$/g, '');
}

/** An exception is `*`, a domain, an address or a network. */
function covers(exception: string, host: string): boolean {
  if (exception === '*') return true;
  if (!isIP(host)) return `.${host}`.endsWith(`.${exception}`);
  const [family, maxBits] = isIP(host) === 4 ? (['ipv4', 32] as const) : (['ipv6', 128] as const);
  const [, address = '', bits = maxBits] = /^([^/]+)(?:\/(\d+))?$/.exec(exception) ?? [];
  if (isIP(address) !== isIP(host) || Number(bits) > maxBits) return false;
  const network = new BlockList();
  network.addSubnet(address, Number(bits), family);
  return network.check(host, family);
}
