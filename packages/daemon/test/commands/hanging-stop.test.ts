import { execFile } from 'node:child_process';
import { promisify } from 'node:util';
import { expect, test } from 'vitest';

// Its own process has nothing else that keeps it alive, like a daemon that has closed its listeners.
const SCRIPT = `
  import { systemClock } from '@quarry/runtime';
  import { createCleanStop } from '../../src/commands/run-cli.ts';
  createCleanStop(systemClock, () => {
    console.log('the stop was not complete');
    process.exit(0);
  }).stop('SIGTERM');
  await new Promise(() => {});
`;

test('a stop reports a step that hangs with no open handle', async () => {
  const args = ['--conditions=source', '--input-type=module', '--eval', SCRIPT];
  const { stdout } = await promisify(execFile)(process.execPath, args, { cwd: import.meta.dirname });
  expect(stdout).toBe('the stop was not complete\n');
});
