import { CodedError, createVirtualClock } from '@quarry/runtime';
import { expect, test } from 'vitest';
import { createTerminal } from '../../src/cli/terminal.ts';
import { whileLocked } from '../../src/program/data-directory.ts';

/** Simulates starting a daemon whose data directory is locked until `freeAtMs`. */
async function startWhileLocked(freeAtMs: number) {
  const clock = createVirtualClock();
  const { signal } = new AbortController();
  const notes: { readonly atMs: number; readonly text: string }[] = [];
  const err = { write: (text: string) => notes.push({ atMs: clock.now(), text }) };
  const terminal = createTerminal({ out: err, err }, clock, { isJson: false });
  let result: unknown;
  const starting = whileLocked({ clock, signal, terminal: () => terminal }, async () => {
    if (clock.now() < freeAtMs) throw new CodedError('CACHE_LOCKED', 'in use', { details: { pid: 4711 } });
    return 'started';
  });
  starting.then(
    (value) => (result = value),
    (error: unknown) => (result = error),
  );
  while (result === undefined) await clock.advance(100);
  return { result, notes, tookMs: clock.now() };
}

test('a starting daemon waits a limited time for a stopping daemon to release the cache', async () => {
  expect((await startWhileLocked(2000)).result).toBe('started');
  const { result, tookMs } = await startWhileLocked(Infinity);
  expect(result).toMatchObject({ code: 'CACHE_LOCKED' });
  expect(tookMs).toBeLessThan(15_000);
});

test('a daemon that waits for the cache lock reports the holding process immediately and only once', async () => {
  expect((await startWhileLocked(0)).notes).toEqual([]);
  expect((await startWhileLocked(Infinity)).notes).toEqual([
    { atMs: 0, text: 'Waiting for process 4711, which is using the same data directory ...\n' },
  ]);
});
