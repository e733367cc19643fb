import { randomInt } from 'node:crypto';
import { createSocket } from 'node:dgram';
import { once } from 'node:events';
import { readFile } from 'node:fs/promises';
import { createServer } from 'node:net';

// Below the ephemeral port range, so that an outgoing connection cannot take the port.
const FIRST_PORT = 12_000;
const END_PORT = 32_000;

/**
 * Returns a free TCP port on 127.0.0.1 and reserves it until this process exits. The reservation is advisory: it
 * applies to callers of this function in all processes, but other programs can still bind the port.
 */
export async function findFreePort(): Promise<number> {
  for (let attempt = 0; attempt < 50; attempt += 1) {
    // Only even ports are returned, because a daemon also listens on the next port, for image data.
    const port = 2 * randomInt(FIRST_PORT / 2, END_PORT / 2);
    // The UDP port with the same number serves as a lock, which the kernel releases when this process exits.
    const lock = createSocket('udp4').unref();
    const server = createServer();
    try {
      await once(lock.bind({ port, address: '127.0.0.1', exclusive: true }), 'listening');
      await once(server.listen({ port, host: '127.0.0.1', exclusive: true }), 'listening');
      return port;
    } catch (error) {
      lock.close();
      if (!(error instanceof Error && 'code' in error && error.code === 'EADDRINUSE')) throw error;
    } finally {
      server.close();
    }
  }
  throw new Error(
    `No free port found in 50 attempts between ${FIRST_PORT} and ${END_PORT - 1}. Stop the programs that listen in that range.`,
  );
}

/** Returns the number of IPv4 sockets listening on a port. */
export async function listenerCount(port: number): Promise<number> {
  const listening = new RegExp(`^\\s*\\d+: [0-9A-F]{8}:${port.toString(16).toUpperCase().padStart(4, '0')} \\S+ 0A `);
  const table = await readFile('/proc/net/tcp', 'utf8');
  return table.split('\n').filter((line) => listening.test(line)).length;
}
