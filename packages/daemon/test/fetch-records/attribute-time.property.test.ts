import fc from 'fast-check';
import { describe, expect, test } from 'vitest';
import { attributeTime, causes, createTimeTape, tracks } from '../../src/fetch-records/attribute-time.ts';
import type { Cause, Track } from '../../src/fetch-records/attribute-time.ts';

interface Word {
  readonly track: Track;
  readonly fromMs: number;
  readonly ms: number;
}

const DURATION_MS = 10_000;
const wordArb = fc.record({
  track: fc.constantFrom(...tracks),
  fromMs: fc.nat(DURATION_MS - 1),
  ms: fc.integer({ min: 0, max: 3000 }),
});

function spentFor(
  words: readonly Word[],
  choice: { readerMs?: number; link?: number; widthMs?: number; isStreamed?: boolean } = {},
) {
  const tape = createTimeTape({ widthMs: choice.widthMs ?? 50, count: 400 });
  for (const { track, fromMs, ms } of words) tape.add(track, fromMs, Math.min(fromMs + ms, DURATION_MS));
  const slices = tape.slices(0, DURATION_MS) ?? [];
  const { readerMs = 0, link: linkBytesPerSecond, isStreamed } = choice;
  return attributeTime(slices, { readerMs, linkBytesPerSecond, isStreamed });
}
const sumOf = (spent: Readonly<Record<Cause, number>>): number => causes.reduce((sum, cause) => sum + spent[cause], 0);
const most = (spent: Readonly<Record<Cause, number>>): Cause =>
  causes.reduce((first, cause) => (spent[cause] > spent[first] ? cause : first));
/** `many` pieces that are in this state all the time. */
const all = (track: Track, many = 1): Word[] =>
  Array.from({ length: many }, () => ({ track, fromMs: 0, ms: DURATION_MS }));

test('whatever happened, the causes add up to the duration and none is negative', () => {
  fc.assert(
    fc.property(
      fc.array(wordArb, { maxLength: 60 }),
      fc.nat(20_000),
      fc.option(fc.constantFrom(1e3, 1e6, 1e9), { nil: undefined }),
      (words, readerMs, link) => {
        const spent = spentFor(words, { readerMs, ...(link === undefined ? {} : { link }) });
        expect(sumOf(spent)).toBeCloseTo(DURATION_MS, 3);
        for (const cause of causes) expect(spent[cause]).toBeGreaterThanOrEqual(0);
      },
    ),
  );
});

test('the order of the entries does not matter', () => {
  fc.assert(
    fc.property(fc.array(wordArb, { maxLength: 40 }), fc.infiniteStream(fc.nat()), (words, keys) => {
      const shuffled = words
        .map((word) => ({ word, key: keys.next().value as number }))
        .sort((a, b) => a.key - b.key)
        .map(({ word }) => word);
      const [one, other] = [spentFor(words), spentFor(shuffled)];
      for (const cause of causes) expect(other[cause]).toBeCloseTo(one[cause], 1);
    }),
  );
});

test('what a tape has forgotten it does not make up', () => {
  const tape = createTimeTape({ widthMs: 50, count: 10 });
  tape.add('peer', 0, 450);
  expect(tape.slices(0, 5000)).toBeUndefined();
  tape.add('peer', 600, 650);
  const slices = tape.slices(250, 650) ?? [];
  expect(slices.reduce((sum, { on }) => sum + on.peer, 0)).toBeCloseTo(250, 3);
});

describe('a planted cause is the one that most time goes to', () => {
  const cases: readonly (readonly [
    string,
    Cause,
    readonly Word[],
    { link?: number; readerMs?: number; isStreamed?: boolean }?,
  ])[] = [
    ['pieces wait for the disk while the next come quickly', 'disk', [...all('writing', 4), ...all('seeder')]],
    ['no room is left because the disk takes nothing', 'disk', [...all('writing'), ...all('room', 4), ...all('peer')]],
    ['the own limit holds answers back', 'link', [...all('limit', 3), ...all('peer', 5)]],
    ['the link is full', 'link', [...all('seeder', 4), ...all('bytes', 1)], { link: 1000 }],
    [
      'only the seeder is asked, and gives slowly',
      'seeder',
      [...all('seeder', 2), { track: 'writing', fromMs: 0, ms: 900 }],
    ],
    ['the budget grants little', 'budget', [...all('budget', 2), { track: 'origin', fromMs: 0, ms: 2000 }]],
    ['peers take their time', 'peer', [...all('peer', 8)]],
    ['pieces are thrown away', 'bad', [...all('bad', 3), ...all('seeder')]],
    [
      'nobody has what is missing',
      'nobody',
      [{ track: 'peer', fromMs: 0, ms: 100 }, ...all('unmet'), { track: 'peer', fromMs: 9900, ms: 100 }],
    ],
    ['the reader takes nothing', 'reader', [{ track: 'peer', fromMs: 0, ms: 1000 }], { readerMs: 8000 }],
    ['the event loop is busy', 'cpu', [...all('cpu'), ...all('peer', 9)]],
    ['nothing is found for long', 'connecting', [{ track: 'peer', fromMs: 9000, ms: 900 }]],
    ['all was here', 'assembling', []],
    ['the whole image is read from the origin in one stream', 'origin', [], { isStreamed: true }],
  ];
  test.for(cases)('%s', ([, cause, words, choice]) => {
    expect(most(spentFor(words, choice))).toBe(cause);
  });
});
