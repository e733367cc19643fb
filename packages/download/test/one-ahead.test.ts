import { once } from 'node:events';
import { setImmediate } from 'node:timers/promises';
import { expect, test } from 'vitest';
import { oneAhead } from '../src/file/one-ahead.ts';

/** Produces `count` items, and then calls `last`. */
function start(count: number, last: (signal: AbortSignal) => unknown = () => {}) {
  const events: string[] = [];
  async function* produce({ signal }: { signal: AbortSignal }) {
    try {
      for (let id = 1; id <= count; id += 1) {
        events.push(`made ${id}`);
        yield { id, [Symbol.asyncDispose]: async () => void events.push(`disposed ${id}`) };
      }
      await last(signal);
    } finally {
      events.push('ended');
    }
  }
  return { events, items: oneAhead(produce, new AbortController()) };
}

test('stays exactly one item ahead, and disposes of only that item if the caller stops', async () => {
  const { events, items } = start(5);
  await items.next();
  await setImmediate();
  expect(events).toEqual(['made 1', 'made 2']);
  await items.return();
  expect(events.slice(2)).toEqual(['ended', 'disposed 2']);
});

test('aborts a generator that is waiting if the caller stops', async () => {
  const { events, items } = start(1, (signal) => once(signal, 'abort'));
  await items.next();
  await setImmediate();
  await items.return();
  expect(events).toEqual(['made 1', 'ended']);
});

test('reports an error after the items that precede it', async () => {
  const { items } = start(1, () => Promise.reject(new Error('bad disk')));
  expect((await items.next()).value?.id).toBe(1);
  await setImmediate();
  await expect(items.next()).rejects.toThrow('bad disk');
});
