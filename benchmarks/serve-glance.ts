import { randomUUID } from 'node:crypto';
import { once } from 'node:events';
import { mkdir } from 'node:fs/promises';
import type { AddressInfo, Socket } from 'node:net';
import { systemClock } from '@quarry/runtime';
import type { Lifecycle } from '@quarry/runtime';
import { createEmbeddedGlance } from '../packages/storm/src/glance/embedded-glance.ts';

export interface Glance {
  readonly url: string;
  readonly token: string;
  /** Total bytes sent so far, including HTTP headers, image metadata and image data. */
  sentBytes(): number;
}

/** Runs a fake Glance and Nova API in this process until `lifecycle` closes. Creates `storeDirectory`. */
export async function serveGlance(storeDirectory: string, lifecycle: Lifecycle): Promise<Glance> {
  await mkdir(storeDirectory);
  const token = randomUUID();
  const { server } = createEmbeddedGlance(
    { clock: systemClock },
    { token, storeDirectory, readDelayMs: 0, images: [] },
  );
  const sockets: Socket[] = [];
  server.on('connection', (socket) => sockets.push(socket));
  await once(server.listen(0, '127.0.0.1'), 'listening');
  lifecycle.onClose('Glance', () => server.close().closeAllConnections());
  return {
    url: `http://127.0.0.1:${(server.address() as AddressInfo).port}`,
    token,
    sentBytes: () => sockets.reduce((sum, { bytesWritten }) => sum + bytesWritten, 0),
  };
}
