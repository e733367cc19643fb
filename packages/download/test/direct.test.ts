// Tests downloads that need the origin, using the real state machine on a virtual clock.
import { CodedError } from '@quarry/runtime';
import * as fc from 'fast-check';
import { describe, expect, test } from 'vitest';
import { propertyRuns } from '../../../test/setup/property-runs.ts';
import { anyImage } from '../../image/test/support/any-image.ts';
import { collect } from '../../image/test/support/streams.ts';
import type { TestNode } from '../../image/test/support/test-node.ts';
import { limitedOrigin } from '../src/index.ts';
import { image, manualNode, opened, originWith, seederOf, settle, STALL_MS } from './support/open-images.ts';
import { targetOf, until } from './support/open-images.ts';
import { createCountedReads } from './support/counted-reads.ts';

/** Advances the virtual clock until `work` settles. `each` is called once per simulated second. */
async function runWithClock<T>({ clock }: TestNode, work: Promise<T>, each?: () => Promise<void>): Promise<T> {
  let isOver = false;
  work.finally(() => (isOver = true)).catch(() => {});
  for (await settle(); !isOver; await settle()) await clock.advance(1000).then(each);
  return await work;
}

const read = (...args: Parameters<typeof opened>): Promise<Buffer> =>
  opened(...args).then(({ bytes }) => collect(bytes));

describe('download from a stalled or slow swarm', () => {
  test('falls back to the origin for any range of any image, subject to the rate limit', async () => {
    const share = fc.double({ min: 0, max: 1, noNaN: true });
    const property = fc.property(anyImage, share, share, fc.boolean(), async (bytes, from, part, canRange) => {
      const reads = createCountedReads();
      const node = { ...manualNode(await seederOf(bytes)), reads };
      const origin = originWith(bytes);
      const offset = Math.floor(from * bytes.length);
      const length = Math.floor(part * (bytes.length - offset));
      const options = { offset, length, origin: { ...origin, canRange: () => canRange } };
      const got = await runWithClock(node, read(node, targetOf(bytes), options));
      expect(got.equals(bytes.subarray(offset, offset + length))).toBe(true);
      await until(() => reads.stats.openReads === 0);
      expect(reads.stats.budgetedBytes).toBe(origin.sentBytes);
    });
    await fc.assert(property, { numRuns: propertyRuns(12) });
  });

  test('falls back to the origin after the stall timeout even if the swarm trickles one piece per second', async () => {
    const node = manualNode(await seederOf(image));
    const trickle = async (): Promise<void> => {
      const [next] = node.swarm.missing();
      if (next) await node.swarm.deliver(next.pack, next.piece);
    };
    const startMs = node.clock.now();
    const got = await runWithClock(node, read(node, targetOf(image), { origin: originWith(image) }), trickle);
    expect(got.equals(image)).toBe(true);
    expect(node.clock.now() - startMs).toBeLessThanOrEqual(STALL_MS + 2000);
  });
});

test('completes a download on a full disk, and applies the rate limit to every byte from the origin', async () => {
  const [node, reads, origin] = [manualNode(await seederOf(image)), createCountedReads(), originWith(image)];
  const full = (): Promise<never> => Promise.reject(new CodedError('CACHE_DISK_FULL', 'the disk is full'));
  const deps = { ...node, reads, cache: { ...node.cache, writePiece: full }, swarm: { ...node.swarm, fetch: full } };
  expect((await read(deps, targetOf(image), { origin })).equals(image)).toBe(true);
  expect([origin.reads.length, reads.stats.budgetedBytes]).toEqual([1, image.length]);
});

test('the origin rate limit counts skipped bytes, and counts each byte only once if the origin is wrapped twice', async () => {
  const reads = createCountedReads();
  const skipping: ReturnType<typeof originWith> = {
    ...originWith(image),
    async *open(_, options) {
      await options?.onSkip?.(1000);
      yield new Uint8Array(10);
    },
  };
  await collect(
    limitedOrigin(limitedOrigin(skipping, reads), reads).open(targetOf(image), { offset: 1000, length: 10 }),
  );
  expect(reads.stats).toMatchObject({ budgetedBytes: 1010, openReads: 0 });
});
