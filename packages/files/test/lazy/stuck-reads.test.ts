import { mkdtemp, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { test, vi } from 'vitest';
import { createRangeClient } from '../../src/mount/range-client.ts';
import { serveLazyReads } from '../../src/lazy/lazy-socket.ts';
import { listenAt } from './listen-at.ts';
import { CHUNK, numbers } from './sample-raw-image.ts';

const { signal } = new AbortController();

test('idle connections of busy lazy files do not block connections for another file', async () => {
  const root = await mkdtemp(join(tmpdir(), 'quarry-lazy-'));
  const socket = join(root, 'lazy.sock');
  const close = await serveLazyReads({ listen: listenAt(socket) }, () => ({
    sizeBytes: 2 ** 30,
    read: async ({ from, to }) => new Uint8Array(to - from),
  }));
  const client = createRangeClient(socket);
  const names = numbers(1, 5).map((file) => `${file}`.repeat(64));
  try {
    for (const name of names) {
      const read = (chunk: number) => client.read({ name, offset: chunk * CHUNK, length: 1 }, 2 ** 30, { signal });
      await Promise.all(numbers(0, 64).map((chunk) => vi.waitFor(() => read(chunk), { timeout: 60_000 })));
    }
  } finally {
    for (const name of names) client.forget(name);
    await close();
    await rm(root, { recursive: true });
  }
});
