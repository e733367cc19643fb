import { createVirtualClock } from '@quarry/runtime';
import { expect, test } from 'vitest';
import { nextBlock, type ByteSource } from '../../src/read/byte-source.ts';

const LIMIT_MS = 10_000;

/**
 * The result for a source that gives its next bytes after 35 s, while parts of the image, or whole pieces, arrive until
 * `arrivesUntilMs`.
 */
async function outcome(arrivesUntilMs: number, what: 'pieces' | 'parts' = 'pieces'): Promise<string> {
  const clock = createVirtualClock();
  const arrived = (): number => Math.min(clock.now(), arrivesUntilMs);
  const source = {
    kind: 'quarry',
    next: async () => {
      await clock.sleep(3.5 * LIMIT_MS);
      return { done: false, value: new Uint8Array(1) };
    },
    end: () => {},
    bytesBySource: () => ({ local: 0, peer: what === 'pieces' ? arrived() : 0, seeder: 0, origin: 0 }),
    moves: () => (what === 'parts' ? arrived() : 0),
  } as ByteSource;
  const waiting = nextBlock(source, clock, LIMIT_MS, new AbortController().signal).then(
    () => `given at ${clock.now()}`,
    ({ code }: { code: string }) => `${code} at ${clock.now()}`,
  );
  await clock.advance(4 * LIMIT_MS);
  return await waiting;
}

test('a source that is silent is not left while it gets on', async () => {
  expect(await outcome(Infinity)).toBe('given at 35000');
  expect(await outcome(Infinity, 'parts')).toBe('given at 35000');
});

test('a source that is silent and gets nothing has stalled', async () => {
  expect(await outcome(0)).toBe('GATEWAY_STALLED at 10000');
  expect(await outcome(15_000)).toBe('GATEWAY_STALLED at 30000');
  expect(await outcome(15_000, 'parts')).toBe('GATEWAY_STALLED at 30000');
});
