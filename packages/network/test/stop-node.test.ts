import { execFile } from 'node:child_process';
import { promisify } from 'node:util';
import { expect, test } from 'vitest';

// Runs in a separate process that nothing else keeps alive, like a daemon that has closed its listeners.
const SCRIPT = `
  import { silentLogger, systemClock } from '@quarry/runtime';
  import { createLibp2p } from 'libp2p';
  import { stopNode } from '../src/create-libp2p-node.ts';
  const stuck = () => ({ start() {}, stop: () => new Promise(() => {}) });
  await stopNode(await createLibp2p({ services: { stuck } }), systemClock, silentLogger);
  console.log('the next step runs');
`;

test('continues shutting down if libp2p hangs while stopping', async () => {
  const args = ['--conditions=source', '--input-type=module', '--eval', SCRIPT];
  const { stdout } = await promisify(execFile)(process.execPath, args, { cwd: import.meta.dirname });
  expect(stdout).toBe('the next step runs\n');
});
