import { createServer } from 'node:net';
import { errorCode } from '@quarry/runtime';
import type { Config } from '../config/config.ts';
import { parseHostAndPort } from '../config/value-kind.ts';
import { tcpOf } from './explain-connection.ts';
import type { TcpAddress } from './explain-connection.ts';

interface Port extends TcpAddress {
  readonly setting: string;
}

/** Lists the TCP addresses on which a daemon must be able to listen. */
export function portsOf({ network, gateway, control }: Config): Port[] {
  const multiaddrs = (setting: string, list: readonly string[]): Port[] =>
    list.flatMap((address) => {
      const tcp = tcpOf(address);
      // Skip the IPv6 wildcard address if the IPv4 one is also configured, because the daemon then treats IPv6 as
      // optional.
      const isOptional = tcp?.host === '::' && list.includes(`/ip4/0.0.0.0/tcp/${tcp.port}`);
      return tcp && !isOptional ? [{ ...tcp, setting }] : [];
    });
  const plain = (setting: string, text: string): Port[] => {
    const address = parseHostAndPort(text);
    return address ? [{ ...address, setting }] : [];
  };
  return [
    ...multiaddrs('network.listen', network.listen),
    ...multiaddrs('network.bulkListen', network.bulkListen),
    ...plain('gateway.listen', gateway.listen),
    ...plain('control.metricsListen', control.metricsListen),
  ];
}

/** Resolves to undefined if the port is free, and otherwise to the error code or message. */
export function listenOnce(host: string, port: number): Promise<string | undefined> {
  return new Promise((resolve) => {
    const server = createServer();
    server.once('error', (error) => resolve(errorCode(error) ?? error.message));
    server.listen({ host, port }, () => server.close(() => resolve(undefined)));
  });
}
