import { readdir, readFile } from 'node:fs/promises';
import { join } from 'node:path';
import { runToEnd, startProcess, type RunningProcess } from '@quarry/rig';
import { parseBytes } from '@quarry/runtime';
import { expect, onTestFinished } from 'vitest';

const MIB = 2 ** 20;

/**
 * Runs the commands in docs/one-machine.md as written, and checks that the cluster transfers only changed blocks and
 * prefers peers. `prefix` runs a shell command with `home` as its home directory.
 */
export async function followOneMachinePage(prefix: readonly string[], home: string): Promise<void> {
  const page = await readFile(join(import.meta.dirname, '../../../docs/one-machine.md'), 'utf8');
  const commands = [...page.matchAll(/^```sh\n(.*?)\n```/gms)].flatMap(([, block = '']) => block.split('\n'));
  const daemons: RunningProcess[] = [];
  const stopDaemons = () => Promise.all(daemons.map((daemon) => daemon.stop()));
  onTestFinished(async () => void (await stopDaemons()));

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
}
