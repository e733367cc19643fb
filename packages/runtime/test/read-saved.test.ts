import { mkdtemp, readFile, rm, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import * as v from 'valibot';
import { expect, onTestFinished, test, vi } from 'vitest';
import { readSaved } from '../src/index.ts';
import { fromJson } from '../src/schema.ts';

const list = v.array(v.number());
const table = v.object({ version: v.literal(1), list, byName: v.record(v.string(), v.number()) });

test.for([
  ['an unknown item in a list', '[1,{"version":2},3]', [1, 3]],
  [
    'unknown entries in a table',
    '{"version":1,"list":["new",2],"byName":{"a":1,"b":{"version":2}}}',
    { version: 1, list: [2], byName: { a: 1 } },
  ],
  ['an invalid field outside the entries', '{"version":"x","list":[2],"byName":{}}', undefined],
  ['truncated JSON', '[1,2', undefined],
] as const)('uses what is readable of a file with %s, and keeps the original', async ([, text, expected]) => {
  const directory = await mkdtemp(join(tmpdir(), 'quarry-saved-'));
  onTestFinished(() => rm(directory, { recursive: true }));
  const path = join(directory, 'state.json');
  await writeFile(path, text);
  const onDamaged = vi.fn();
  expect(await readSaved(path, fromJson(v.union([list, table])), onDamaged)).toEqual(expected);
  expect(onDamaged).toHaveBeenCalledExactlyOnceWith(expect.objectContaining({ isPartial: expected !== undefined }));
  expect(await readFile(`${path}.damaged`, 'utf8')).toBe(text);
});
