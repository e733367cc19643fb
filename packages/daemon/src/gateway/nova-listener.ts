import process from 'node:process';
import type { Gateway } from '@quarry/gateway';
import { findInheritedSocket, parseListenFds, type Logger } from '@quarry/runtime';
import { parseHostAndPort } from '../config/value-kind.ts';

/** The descriptor of `quarry-gateway.socket`. Undefined if systemd has not passed it to this process. */
export function findGatewaySocket(): number | undefined {
  return findInheritedSocket(parseListenFds(process.env, process.pid), 'gateway')?.fd;
}

/**
 * Returns a function that lets the gateway listen on the socket `fd`, and on the address `listen` if that is another
 * one. It rejects with GATEWAY_BAD_ADDRESS while another process has that address, and can then be repeated.
 */
export function createNovaListener(
  gateway: Pick<Gateway, 'listen'>,
  { listen, fd }: { readonly listen: string; readonly fd: number | undefined },
  logger: Logger,
): () => Promise<void> {
  let inherited = fd;
  let configured = parseHostAndPort(listen);
  return async () => {
    if (inherited !== undefined) {
      const at = await gateway.listen({ fd: inherited });
      inherited = undefined;
      logger.info('the gateway listens', { ...at, isInherited: true });
      if (at.host === configured?.host && at.port === configured.port) configured = undefined;
    }
    if (!configured) return;
    logger.info('the gateway listens', { ...(await gateway.listen(configured)), isInherited: false });
    configured = undefined;
  };
}
