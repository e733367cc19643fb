/**
 * Detects a web proxy between nova-compute and the gateway. Nova's HTTP library, Python's requests, uses the proxy in
 * its environment even for loopback addresses, unless `no_proxy` lists them.
 */
import { BlockList, isIPv4 } from 'node:net';
import { hostOfUrl } from '@quarry/runtime';

type Environment = Readonly<Record<string, string>>;

/** Describes the problem if a Nova with this environment sends its requests for `gateway` to a web proxy. */
export function findProxyProblem(
  environment: Environment,
  gateway: URL,
  { isInUse }: { readonly isInUse: boolean },
): { readonly message: string; readonly advice: string } | undefined {
  const variable = findProxyVariable(environment, gateway);
  if (variable === undefined) return undefined;
  const host = hostOfUrl(gateway);
  const exceptions = variableFor('no', environment) ?? 'no_proxy';
  // The proxy's URL is left out, because it can contain a password.
  const cause = `nova-compute has ${variable} in its environment, and its ${exceptions} does not cover the gateway's address ${host}`;
  const fix = `Add ${host}, without a port, to ${exceptions} in the environment of nova-compute (its systemd unit or container), and restart nova-compute.`;
  return isInUse
    ? { message: `${cause}, so Nova sends image requests and users' tokens to the web proxy`, advice: fix }
    : {
        message: `${cause}. Once Nova uses the gateway, every boot will fail and the web proxy will receive users' tokens`,
        advice: `${fix} Do this before you set endpoint_override.`,
      };
}

/** Returns the name of the variable whose proxy requests would use for `url`, or undefined for a direct connection. */
export function findProxyVariable(environment: Environment, url: URL): string | undefined {
  const host = hostOfUrl(url);
  // requests applies its own rules, and then those of urllib.
  const isDirect =
    isExemptInRequests(environment.no_proxy || environment.NO_PROXY || '', host, url.port) ||
    isExemptInUrllib(environment[variableFor('no', environment) ?? ''] ?? '', host);
  if (isDirect) return undefined;
  return variableFor(url.protocol.slice(0, -1), environment) ?? variableFor('all', environment);
}

/** Finds `SCHEME_proxy` in any letter case. A name with a lowercase suffix takes precedence, even if it is empty. */
function variableFor(scheme: string, environment: Environment): string | undefined {
  const names = Object.keys(environment).filter((name) => name.toLowerCase() === `${scheme}_proxy`);
  const name = names.findLast((one) => one.endsWith('_proxy')) ?? names.findLast((one) => environment[one]);
  return name !== undefined && environment[name] ? name : undefined;
}

/** An IPv4 address must be listed exactly or by network, and never with a port. Any suffix matches another host. */
function isExemptInRequests(exceptions: string, host: string, port: string): boolean {
  const entries = exceptions.replaceAll(' ', '').split(',').filter(Boolean);
  if (isIPv4(host)) return entries.some((entry) => entry === host || isInNetwork(host, entry));
  return entries.some((entry) => host.endsWith(entry) || (port !== '' && `${host}:${port}`.endsWith(entry)));
}

function isInNetwork(address: string, cidr: string): boolean {
  const [, written = '', bits] = /^([\d.]+)\/(\d+)$/.exec(cidr) ?? [];
  // Like inet_aton(3), the URL parser completes a short address such as 127.0.
  const network = URL.parse(`http://${written}`)?.hostname ?? '';
  if (!isIPv4(network) || Number(bits) < 1 || Number(bits) > 32) return false;
  const list = new BlockList();
  list.addSubnet(network, Number(bits));
  return list.check(address);
}

/** `*` counts only as the entire value. */
function isExemptInUrllib(exceptions: string, host: string): boolean {
  const domains = exceptions.split(',').map((entry) => entry.trim().replace(/^\.+/, '').toLowerCase());
  return exceptions === '*' || domains.some((domain) => domain !== '' && `.${host}`.endsWith(`.${domain}`));
}
