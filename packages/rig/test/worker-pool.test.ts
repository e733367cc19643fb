import { once } from 'node:events';
import { createVirtualClock } from '@quarry/runtime';
import { expect, onTestFinished, test } from 'vitest';
import { MAX_WAIT_MS } from '../src/embedded-glance/worker-pool.ts';
import { ID, serveGlance } from './served-glance.ts';

/** Larger than the socket buffers, so that a transfer stays open until the client reads it. */
const BYTES = new Uint8Array(32 * 2 ** 20);

test.for([1, 3])(
  'resets a request that has waited a minute while transfers occupy all workers (%i)',
  async (workers) => {
    const clock = createVirtualClock();
    const served = await serveGlance(BYTES, { clock, workers });
    onTestFinished(() => served.stop());
    const transfers = await Promise.all(Array.from({ length: workers }, () => served.request(`/v2/images/${ID}/file`)));
    const list = async () => {
      const outcome = served.request('/v2/images').then(
        ({ status }) => status,
        (error: Error) => (error.cause as NodeJS.ErrnoException).code,
      );
      await once(served.glance.server, 'request');
      return { outcome };
    };

    const first = await list();
    await clock.advance(1);
    const second = await list();
    await clock.advance(MAX_WAIT_MS - 1);
    expect(await first.outcome).toBe('ECONNRESET');

    for (const transfer of transfers) expect(await transfer.bytes()).toHaveLength(BYTES.length);
    expect(await second.outcome).toBe(200);
  },
);
