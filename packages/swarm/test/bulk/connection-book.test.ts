import type { PeerId } from '@quarry/content';
import { expect, test } from 'vitest';
import { createConnectionBook } from '../../src/network/connection-limits.ts';
import type { FramedStream } from '../../src/network/buffered-stream.ts';

const [greedy, member, other] = ['greedy', 'member', 'other'] as [PeerId, PeerId, PeerId];

/** A stream that only ends. */
function fakeStream(): FramedStream & { readonly hasEnded: boolean } {
  const listeners: ((error: Error) => void)[] = [];
  let hasEnded = false;
  return {
    get hasEnded() {
      return hasEnded;
    },
    isOpen: true,
    expect() {},
    fill: async () => {},
    send: async () => {},
    close() {},
    abort(error) {
      hasEnded = true;
      for (const listener of listeners.splice(0)) listener(error);
    },
    onEnd(listener) {
      listeners.push(listener);
      return () => {};
    },
  };
}

test('a peer with many connections leaves room for others', () => {
  const book = createConnectionBook({ maxPerPeer: 4, maxConnections: 4, fairPerPeer: 2 });
  const streams = Array.from({ length: 4 }, fakeStream);
  for (const stream of streams) expect(book.add(greedy, stream)).toBe(true);
  expect(book.add(greedy, fakeStream())).toBe(false);
  expect(book.add(member, fakeStream())).toBe(true);
  expect(book.add(other, fakeStream())).toBe(true);
  expect(streams.map(({ hasEnded }) => hasEnded)).toEqual([true, true, false, false]);
  expect(book.add(other, fakeStream())).toBe(false); // no peer has more than its share
  expect(book.size).toBe(4);
});
