import * as fc from 'fast-check';
import * as v from 'valibot';
import { expect, test } from 'vitest';
import { anyTable, choice, described, fromJson, parseWith, strictTable } from '../src/schema.ts';

const read = fromJson(v.looseObject({ hosts: v.array(v.object({ port: v.number() })) }), 'state.json');

test.for([
  ['{"hosts":[{"port":1},{"port":"secret"}]}', 'hosts[1].port must be a number'],
  ['{"hosts":[{"token":"secret"}]}', 'hosts[0].port is missing'],
  ['"secret"', 'it must be an object'],
  ['{"hosts":secret}', 'it is not valid JSON'],
  ['{\n"hosts":"secret', 'it is not valid JSON (line 2 column 16)'],
] as const)('reports the file and key for %j without quoting the content', ([text, why]) => {
  expect(() => read(text)).toThrow(new TypeError(`state.json is damaged: ${why}`));
});

const table = strictTable({ mode: choice('on', 'off'), size: described('a size', v.number()) });
const parse = (value: unknown) =>
  parseWith(table, value, ({ kind, key, description }) => new Error(`${kind} ${key}: ${description}`));

test('rejects any unknown key in a strict table before reporting a missing key', async () => {
  const keys = fc.oneof(fc.constantFrom('__proto__', 'constructor', 'toString'), fc.stringMatching(/^[A-Z]\w*$/));
  await fc.assert(
    fc.property(keys, (key) => {
      expect(() => parse({ [key]: 1 })).toThrow(`unknown ${key}: mode, size`);
    }),
  );
  expect(() => parse({ mode: 'on' })).toThrow('missing size: a size');
  expect(() => parse({ mode: 'on', size: Number.NaN })).toThrow('bad size: a size');
  expect(parse({ mode: 'on', size: 0 })).toEqual({ mode: 'on', size: 0 });
});

test('does not accept arrays, dates or null as tables', () => {
  expect([[], new Date(0), null, {}].filter((value) => v.is(anyTable, value))).toEqual([{}]);
});
