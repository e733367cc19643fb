import { expect, test } from 'vitest';
import type { TraceSink } from '../../src/trace.ts';
import { simulate } from '../../src/world/simulate.ts';
import { evenStorm } from '../support/even-storm.ts';

interface Noted {
  readonly kind: string;
  readonly name: string;
  readonly fromMs: number;
  untilMs?: number;
}

function noteAll(): { readonly sink: TraceSink; readonly spans: Noted[]; readonly marks: Noted[] } {
  const spans: Noted[] = [];
  const marks: Noted[] = [];
  const sink: TraceSink = {
    begin: (fromMs, _place, kind, name) => spans.push({ kind, name, fromMs }) - 1,
    end(untilMs, span) {
      const one = spans[span];
      if (one) one.untilMs ??= untilMs;
    },
    mark: (fromMs, _place, kind, name) => void marks.push({ kind, name, fromMs }),
  };
  return { sink, spans, marks };
}

test('traces faults, downloads with their state changes, and both ends of each stream', async () => {
  const { sink, spans, marks } = noteAll();
  const faults = [{ kind: 'stall', host: 0, atMs: 100, untilMs: 400 }] as const;
  const { notes } = await simulate(evenStorm(3, { faults, origin: { isReadable: true } }), { trace: sink });
  const spansOf = (...kinds: string[]): Noted[] => spans.filter(({ kind }) => kinds.includes(kind));
  expect(spansOf('fault')).toEqual([{ kind: 'fault', name: 'stall', fromMs: 100, untilMs: 400 }]);
  expect(spansOf('unshelve')).toHaveLength(3);
  expect([spansOf('receive').length, spansOf('send', 'originRead').length]).toEqual([
    notes['streams'],
    notes['streams'],
  ]);
  expect(spans.filter(({ untilMs }) => untilMs === undefined)).toEqual([]);
  expect(marks.map(({ name }) => name)).toEqual(['swarming', 'swarming', 'swarming']);
});
