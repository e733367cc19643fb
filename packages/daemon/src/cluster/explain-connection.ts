import { once } from 'node:events';
import { connect } from 'node:net';
import { errorCode, isCodedError, isTimeout, messageOf, within } from '@quarry/runtime';
import type { Abortable, Clock } from '@quarry/runtime';

interface ConnectionProblem {
  readonly message: string;
  /** What the operator should do next. */
  readonly advice: string;
}

/**
 * Explains why this host could not connect to a seeder, given the seeder's multiaddr and the error from the network
 * layer.
 */
export function explainConnection(address: string, error: unknown): ConnectionProblem {
  const { host, port } = tcpOf(address) ?? { host: address, port: 4747 };
  const at = showTcp({ host, port });
  const newToken =
    'Run "quarry join --show" on the seeder, then run "quarry join --force" with the new token on this host.';
  if (errorCode(error) === 'SWARM_OTHER_CLUSTER')
    return { message: `the seeder at ${at} and this host belong to different clusters`, advice: newToken };
  if (errorCode(error) === 'SWARM_BAD_ADDRESS')
    return {
      message: `the host at ${at} is not the expected seeder`,
      advice: `The address now belongs to a different host. ${newToken}`,
    };
  if (errorCode(error) === 'SWARM_REFUSED')
    return {
      message: `the seeder at ${at} closes all connections from this host`,
      advice: 'This host may have been banned or removed. Run "quarry hosts" on the seeder to check.',
    };
  const message = messageOf(error);
  if (errorCode(error) !== 'SWARM_UNREACHABLE')
    return { message: `this host did not try to connect to ${at}: ${message}`, advice: 'Fix this problem first.' };
  const codes = isCodedError(error) ? error.details.systemCodes : undefined;
  const has = (...wanted: string[]): boolean => Array.isArray(codes) && wanted.some((code) => codes.includes(code));
  if (has('ECONNREFUSED'))
    return {
      message: `${at} refused the connection: the port is closed`,
      advice: `Start the seeder on that host ("systemctl start quarry-seeder"). If it is already running${/^(127\.|::1$)/.test(host) ? ' on another host, set its network.listen to an IPv4 or IPv6 address that is not loopback or link-local' : `, open TCP ports ${port} and ${port + 1} in its firewall`}.`,
    };
  if (has('ENOTFOUND', 'EAI_AGAIN'))
    return {
      message: `cannot resolve the host name ${host}`,
      advice: "Correct the host name, or use the seeder's IP address.",
    };
  if (has('EHOSTUNREACH', 'ENETUNREACH', 'EADDRNOTAVAIL', 'EAFNOSUPPORT'))
    return {
      message: `there is no route to ${at}`,
      advice: `Check the address and this host's ${host.includes(':') ? 'IPv6 ' : ''}network. A firewall can also cause this: open TCP ports ${port} and ${port + 1}.`,
    };
  return {
    message: `${at} is not responding`,
    advice: `Check that the address is correct and the host is up. Open TCP ports ${port} and ${port + 1} in the firewalls between the hosts.`,
  };
}

export interface TcpAddress {
  readonly host: string;
  readonly port: number;
}

/** Returns the host and port of a multiaddr such as /ip4/10.0.0.5/tcp/4747/p2p/…, or undefined if it has none. */
export function tcpOf(multiaddr: string): TcpAddress | undefined {
  const [, host, port] = /^\/(?:ip4|ip6|dns|dns4|dns6)\/([^/]+)\/tcp\/(\d{1,5})(?:\/|$)/.exec(multiaddr) ?? [];
  return host === undefined ? undefined : { host, port: Number(port) };
}

export function showTcp({ host, port }: TcpAddress): string {
  return `${host.includes(':') ? `[${host}]` : host}:${port}`;
}

const WITHIN_MS = 3000;

/**
 * Tests whether a TCP port accepts connections. Resolves to undefined on success, or else to a short description of the
 * failure (`ECONNREFUSED`, `no response`).
 */
export async function probePort(
  { host, port }: TcpAddress,
  { clock, signal }: Abortable & { readonly clock: Clock },
): Promise<string | undefined> {
  const socket = connect({ host, port });
  try {
    await within(clock, WITHIN_MS, signal, (options) => once(socket, 'connect', options));
    return undefined;
  } catch (error) {
    signal.throwIfAborted();
    return isTimeout(error) ? 'no response' : (errorCode(error) ?? messageOf(error));
  } finally {
    socket.destroy();
  }
}
