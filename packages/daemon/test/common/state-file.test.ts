import { mkdtemp, readFile, rm, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { silentLogger } from '@quarry/runtime';
import { anyTable } from '@quarry/runtime/schema';
import * as v from 'valibot';
import { expect, onTestFinished, test } from 'vitest';
import { openStateFile } from '../../src/common/state-file.ts';
import { createWarnings } from '../../src/common/warnings.ts';

test('saves both of two concurrent updates to a state file', async () => {
  const directory = await mkdtemp(join(tmpdir(), 'quarry-state-'));
  onTestFinished(() => rm(directory, { recursive: true }));
  const options = { absent: {}, schema: anyTable, loss: '', warnings: createWarnings({ logger: silentLogger }) };
  const open = () => openStateFile(join(directory, 'state.json'), options);
  const file = await open();
  await Promise.all([
    file.update((saved) => ({ ...saved, admitted: ['a'] })),
    file.update((saved) => ({ ...saved, isPaused: true })),
  ]);
  expect((await open()).value).toEqual({ admitted: ['a'], isPaused: true });
});

test('moves a corrupt state file aside unchanged, and warns with the invalid key but not its value', async () => {
  const directory = await mkdtemp(join(tmpdir(), 'quarry-state-'));
  onTestFinished(() => rm(directory, { recursive: true }));
  const [path, text] = [join(directory, 'state.json'), '[1, "secret"]'];
  await writeFile(path, text);
  const warnings = createWarnings({ logger: silentLogger });
  const file = await openStateFile(path, {
    absent: [],
    schema: v.array(v.number()),
    loss: 'the state was lost',
    warnings,
  });
  expect([file.value, await readFile(`${path}.damaged`, 'utf8')]).toEqual([[], text]);
  expect(warnings.all.map(({ message }) => message)).toEqual([
    `${path} was corrupt and has been renamed to ${path}.damaged: the state was lost. Error: [1] must be a number`,
  ]);
});
