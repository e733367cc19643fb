import { createVirtualClock } from '@quarry/runtime';
import type { Storm } from '@quarry/scenario';
import { expect, test } from 'vitest';
import type { MethodRun } from '../../src/download-method.ts';
import { runStorm } from '../../src/run/run-storm.ts';
import type { StormResult } from '../../src/run/run-storm.ts';
import { smallStorm } from '../support/small-storm.ts';

interface ObservedRun {
  readonly storm: StormResult;
  /** Calls made to the network, Glance and the download method, each prefixed with its time in ms. */
  readonly calls: readonly string[];
}

/** Runs the storm in virtual time with a fake download method that takes `takesMs` for each unshelve and shelve. */
async function run(
  storm: Storm,
  {
    takesMs,
    timeoutMs = 60_000,
    known = true,
    cannotShelve = false,
  }: { takesMs: (host: number) => number; timeoutMs?: number; known?: boolean; cannotShelve?: boolean },
): Promise<ObservedRun> {
  const clock = createVirtualClock();
  const calls: string[] = [];
  const startMs = clock.now();
  const notify = (what: string): void => void calls.push(`${Math.round(clock.now() - startMs)} ${what}`);
  const ids = new Map<number, string>();
  const methodRun: MethodRun = {
    async unshelve({ host }, file, { signal }) {
      notify(`unshelve ${host} into ${file}`);
      await clock.sleep(takesMs(host), { signal });
    },
    async shelve({ host, image }, { signal }) {
      notify(`shelve ${image} on ${host}`);
      await clock.sleep(takesMs(host), { signal });
      if (cannotShelve) throw new Error('Glance returned 504');
      ids.set(image, 'id');
    },
    async fault({ kind }) {
      notify(`fault ${kind}`);
      return kind !== 'slowCpu';
    },
    processes: () => [],
    stats: async () => ({}),
  };
  const network = {
    setLinkFactor: async (host: number, factor: number) => notify(`link ${host} x ${factor}`),
    setPartitioned: async (hosts: readonly number[], isPartitioned: boolean) =>
      notify(`partition ${hosts.length} ${isPartitioned}`),
  };
  const glance = {
    id: (image: number) => (known ? 'id' : ids.get(image)),
    setFailing: async (how: string | undefined) => notify(`glance ${how ?? 'works'}`),
  };
  const deps = { clock, network, glance, methodRun } as unknown as Parameters<typeof runStorm>[1];
  const running = runStorm(storm, deps, {
    fileOf: (index) => `f${index}`,
    limitMs: timeoutMs,
    signal: new AbortController().signal,
    onEnded: () => {},
  });
  let isOver = false;
  const over = running.finally(() => (isOver = true));
  for (let step = 0; !isOver && step < 2000; step += 1) await clock.advance(50);
  return { storm: await over, calls };
}

test('runs simultaneous unshelves concurrently, each into its own file', async () => {
  const { storm, calls } = await run(smallStorm(), { takesMs: (host) => 1000 + host });
  expect(new Set(calls.map((line) => line.split(' into ')[0]))).toEqual(
    new Set([0, 1, 2, 3].map((host) => `0 unshelve ${host}`)),
  );
  expect(new Set(calls.map((line) => line.split(' into ')[1])).size).toBe(4);
  for (const { host, endedMs } of storm.unshelves) expect(endedMs).toBe(1000 + host);
  expect(storm.unshelves.every(({ failure }) => failure === undefined)).toBe(true);
});

test('fails the unshelves on a killed host while the others continue', async () => {
  const { storm, calls } = await run(smallStorm('[[faults]]\nkind = "kill"\nhosts = 1\nat = "500ms"\n'), {
    takesMs: () => 1000,
  });
  expect(calls.filter((line) => line.endsWith('fault kill'))).toEqual(['500 fault kill']);
  expect(storm.unshelves.flatMap(({ failure }) => failure ?? [])).toEqual(['the host was killed']);
});

test('starts and ends faults on schedule, and skips faults scheduled after the last unshelve', async () => {
  const faults =
    '[[faults]]\nkind = "slowLink"\nhosts = 1\nat = "100ms"\nuntil = "200ms"\nfactor = 0.5\n' +
    '[[faults]]\nkind = "partition"\nhosts = 2\nat = "300ms"\nuntil = "400ms"\n' +
    '[[faults]]\nkind = "originFails"\nat = "500ms"\nuntil = "600ms"\nhow = "hangs"\n' +
    '[[faults]]\nkind = "seedersLeave"\nat = "50s"\n';
  const storm = smallStorm(`${faults}[origin]\nisReadable = true\n`);
  const { calls, storm: result } = await run(storm, { takesMs: () => 1000 });
  const faultCalls = calls.filter((line) => !line.includes('unshelve')).map((line) => line.replace(/link \d/, 'link'));
  expect(faultCalls).toEqual([
    '100 link x 0.5',
    '200 link x 1',
    '300 partition 2 true',
    '400 partition 2 false',
    '500 glance hangs',
    '600 glance works',
  ]);
  expect(result.unshelves.map(({ endedMs }) => endedMs)).toEqual([1000, 1000, 1000, 1000]);
});

test('delays an unshelve until its image has been shelved, and times it from that point', async () => {
  const more = '[[shelves]]\nimages = "image"\nchoose = "first"\ncount = 1\nat = "2s"\n';
  const { storm } = await run(smallStorm(more), { takesMs: () => 1000, known: false });
  expect(storm.unshelves.map(({ atMs, endedMs }) => [atMs, endedMs])).toEqual(
    Array.from({ length: 4 }, () => [3000, 4000]),
  );
});

test('fails an unshelve if its image could not be shelved', async () => {
  const more = '[[shelves]]\nimages = "image"\nchoose = "first"\ncount = 1\nat = "2s"\n';
  const { storm } = await run(smallStorm(more), { takesMs: () => 1000, known: false, cannotShelve: true });
  expect(storm.unshelves.map(({ failure }) => failure)).toEqual(
    Array.from({ length: 4 }, () => 'the image was not shelved'),
  );
  expect(storm.notes).toEqual(['shelve at 2000 ms: Glance returned 504']);
});

test('fails an unshelve that exceeds the time limit', async () => {
  const { storm } = await run(smallStorm(), { takesMs: (host) => (host === 2 ? 1e9 : 10), timeoutMs: 5000 });
  expect(storm.unshelves.filter(({ failure }) => failure !== undefined).map(({ failure }) => failure)).toEqual([
    'timed out after 5 s',
  ]);
});

test('adds a note for a fault that the download method does not support', async () => {
  const more = '[[faults]]\nkind = "slowCpu"\nhosts = 1\nat = "0s"\nfactor = 0.5\n';
  const { storm } = await run(smallStorm(more), { takesMs: () => 10 });
  expect(storm.notes).toEqual(['the "slowCpu" fault is not supported with this download method']);
});
