import { closeSync } from 'node:fs';
import { expect, onTestFinished, test } from 'vitest';
import { createFuseJournal, openFuseJournal } from '../src/fuse/fuse-journal.ts';

test("one user cannot exhaust the journal's handle table for other users", () => {
  const fd = createFuseJournal('');
  onTestFinished(() => closeSync(fd));
  const first = openFuseJournal(fd).handles;
  let key = 1n;
  while (first.add(key, [1, 1], 1000)) key += 1n;

  const afterRestart = openFuseJournal(fd).handles;
  expect(afterRestart.add(key, [1, 1], 1000)).toBe(false);
  expect(afterRestart.add(key, [1, 2], 107)).toBe(true);
  afterRestart.delete(1n);
  expect(afterRestart.add(key + 1n, [1, 1], 1000)).toBe(true);
});
