import { appendFile, mkdtemp, readFile, rm, stat } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { imageRef } from '@quarry/content';
import { silentLogger as logger } from '@quarry/runtime';
import { expect, onTestFinished, test } from 'vitest';
import { openAllowanceFile } from '../../../src/features/watch/allowance-file.ts';

const imageOf = (number: number) =>
  ({ ref: imageRef(`image-${number}`), hash: { algorithm: 'sha256', value: 'ab'.repeat(32) } }) as const;

async function temporaryPath(): Promise<string> {
  const directory = await mkdtemp(join(tmpdir(), 'quarry-allowances-'));
  onTestFinished(() => rm(directory, { recursive: true }));
  return join(directory, 'watch', 'reads.jsonl');
}

test('writes a bounded number of lines per background read, however many images it has counted', async () => {
  const path = await temporaryPath();
  const file = await openAllowanceFile({ logger }, path);
  const images = 200;
  let writtenLines = 0;
  let before = { ino: 0, lines: 0 };
  for (let number = 0; number < images; number += 1)
    for (const count of [file.allowances.noteStart, file.allowances.spend]) {
      count(imageOf(number), 'private', 0);
      await file.save();
      const now = { ino: (await stat(path)).ino, lines: (await readFile(path, 'utf8')).split('\n').length - 1 };
      writtenLines += now.lines - (now.ino === before.ino ? before.lines : 0);
      before = now;
    }
  expect(writtenLines).toBeLessThan(6 * images);
  expect(before.lines).toBeLessThanOrEqual(2 * images);
  expect((await openAllowanceFile({ logger }, path)).allowances.state()).toEqual(file.allowances.state());
});

test('keeps the entries before and after a line that a crash left incomplete', async () => {
  const path = await temporaryPath();
  for (const number of [1, 2]) {
    const file = await openAllowanceFile({ logger }, path);
    file.allowances.spend(imageOf(number), 'private', 0);
    await file.save();
    await appendFile(path, '{"ref":"ima');
  }
  const { allowances } = await openAllowanceFile({ logger }, path);
  expect([1, 2, 3].map((number) => allowances.findSpent(imageOf(number), 0))).toEqual([['private'], ['private'], []]);
});
