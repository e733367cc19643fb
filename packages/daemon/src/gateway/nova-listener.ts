import process from 'node:process';
import type { Gateway } from '@quarry/gateway';
import { findInheritedSocket, parseListenFds, type Logger } from '@quarry/runtime';
import { parseHostAndPort } from '../config/value-kind.ts';

/** Returns the file descriptor of `quarry-gateway.socket`, or undefined if systemd did not pass it to this process. */
export function findGatewaySocket(): number | undefined {
  return findInheritedSocket(parseListenFds(process.env, process.pid), 'gateway')?.fd;
}

/**
 * Returns a function that makes the gateway listen on the inherited socket `fd`, and also on the `listen` address if
 * that is different. The function rejects with GATEWAY_BAD_ADDRESS while another process holds the address, and can
 * then be retried.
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
      logger.info('the gateway is listening', { ...at, isInherited: true });
      if (at.host === configured?.host && at.port === configured.port) configured = undefined;
    }
    if (!configured) return;
    logger.info('the gateway is listening', { ...(await gateway.listen(configured)), isInherited: false });
    configured = undefined;
  };
}
