// Runs the commands in docs/one-machine.md as written, with a temporary home directory.
import { mkdtemp, readdir, readFile, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join, resolve } from 'node:path';
import { parseBytes } from '@quarry/runtime';
import { expect, onTestFinished, test } from 'vitest';
import { runToEnd, startProcess, type RunningProcess } from '../../packages/storm/src/toolkit/processes.ts';

const root = resolve(import.meta.dirname, '../..');
const MIB = 2 ** 20;

test('the one-machine page starts a cluster that transfers only changed blocks, and prefers peers', async () => {
  const page = await readFile(join(root, 'docs/one-machine.md'), 'utf8');
  const commands = [...page.matchAll(/^```sh\n(.*?)\n```/gms)].flatMap(([, block = '']) => block.split('\n'));
  const home = await mkdtemp(join(tmpdir(), 'quarry-home-'));
  const daemons: RunningProcess[] = [];
  const stopDaemons = () => Promise.all(daemons.map((daemon) => daemon.stop()));
  onTestFinished(async () => {
    await stopDaemons();
    await rm(home, { recursive: true, maxRetries: 3 });
  });
  const prefix = ['env', '-C', root, `HOME=${home}`, 'npm_config_update_notifier=false', 'bash', '-c'];

  let output = '';
  for (const command of commands) {
    if (command.startsWith('rm ')) await stopDaemons();
    if (!command.includes('--listen')) {
      output += (await runToEnd([command], { prefix })).stdout;
      continue;
    }
    const daemon = startProcess(command, [`exec ${command}`], { prefix });
    daemons.push(daemon);
    await daemon.findLine((line) => line.startsWith(command.includes(' seed ') ? 'seeded' : 'ready'));
  }

  const fetches = [...output.matchAll(/^From this host (.+), other hosts (.+), seeders (.+), Glance/gm)].map(
    ([, ...sizes]) => sizes.map((size) => parseBytes(size) ?? NaN),
  );
  const [base, [local = NaN, , changed = NaN] = [], [, peers = NaN, seeder = NaN] = []] = fetches;
  expect(daemons).toHaveLength(3);
  expect(base).toEqual([0, 0, 64 * MIB]);
  expect(local).toBeGreaterThan(63 * MIB);
  expect(changed).toBeLessThan(5 * MIB);
  expect(peers).toBeGreaterThan(seeder);
  expect(output).toMatch(/^Most requested public images:\n.*\nsnapshot.img .*\nbase.img .*\n+prefetch: complete$/m);
  expect(output).toContain('http://127.0.0.1:');
  expect(await readdir(home)).not.toContain('quarry-lab');
});

test('npm run quarry explains that npm has consumed an option that was not preceded by --', async () => {
  const command = ['env', '-C', root, 'npm', 'run', '-s', 'quarry', 'status', '--data', 'seeder'];
  const { stderr } = await runToEnd(command, { okExitCodes: [2] });
  expect(stderr).toContain('npm consumed the option --data');
});
