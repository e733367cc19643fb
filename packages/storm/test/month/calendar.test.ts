import { mkdtemp, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { startProcess } from '@quarry/rig';
import { expect, onTestFinished, test } from 'vitest';
import { createCalendar, DAY_MS } from '../../src/month/calendar.ts';

const PROGRAM = `
  const { statSync, writeFileSync } = require('node:fs');
  const daysAgo = (ms) => Math.round((Date.now() - ms) / ${DAY_MS});
  const [, file] = process.argv;
  const beganMs = Date.now();
  writeFileSync(file + '.old', '');
  clearTimeout(setTimeout(() => console.log('a canceled timer'), 60_000));
  setTimeout(() => console.log('a later timer'), 3_600_000);
  setTimeout(() => {
    writeFileSync(file + '.new', '');
    const days = [beganMs, statSync(file + '.old').mtimeMs, statSync(file + '.new').mtimeMs].map(daysAgo);
    console.log(days.join(), performance.now() > 300_000);
  }, 300_000);
  setTimeout(() => console.log('waiting'), 1600); // a step does not fire newer timers
`;

test('advances the date, timers and file timestamps of a running process on each calendar step', async () => {
  const directory = await mkdtemp(join(tmpdir(), 'quarry-calendar-'));
  onTestFinished(() => rm(directory, { recursive: true }));
  const calendar = await createCalendar(directory);
  const { nodeOptions: flags, variables: env } = calendar.program;
  const command = [process.execPath, ...flags, '--input-type=commonjs', '--eval', PROGRAM, join(directory, 'file')];
  const program = startProcess('the test process', command, { env });
  onTestFinished(() => program.kill());
  await program.findLine((line) => line === 'waiting');
  await calendar.advance(3 * DAY_MS);
  expect(await program.findLine((_, index) => index === 1)).toBe('3,3,0 true');
});
