import { once } from 'node:events';
import { createServer } from 'node:http';
import type { LazyFilesHost } from '../../src/index.ts';

export function listenAt(path: string): LazyFilesHost['listen'] {
  return async (answer, { maxConnections }) => {
    const server = createServer({ keepAliveTimeout: 0 }, answer);
    server.maxConnections = maxConnections;
    await once(server.listen(path), 'listening');
    return async () => {
      const closed = once(server.close(), 'close');
      server.closeAllConnections();
      await closed;
    };
  };
}
