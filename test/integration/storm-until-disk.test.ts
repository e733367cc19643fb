// Runs the load test with `--until disk`, in which Quarry prepares the instances' disks, and checks that all disks are
// correct.
import { mkdtempDisposable, readFile, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { systemClock } from '@quarry/runtime';
import { loadTestCli, type LoadTestResult, type MethodResult } from '@quarry/storm';
import { expect, test } from 'vitest';
import { describeWithNetwork } from '../setup/describe-with-network.ts';
import { describeWith } from '../setup/describe-with.ts';

async function runStorm(args: readonly string[]): Promise<{ readonly code: number; out: string; err: string }> {
  const written = { out: '', err: '' };
  const code = await loadTestCli([...args, '--until', 'disk'], {
    out: { write: (text) => (written.out += text) },
    err: { write: (text) => (written.err += text) },
    clock: systemClock,
    signal: new AbortController().signal,
  });
  return { code, ...written };
}

describeWithNetwork('a load test until the disks are ready', () => {
  describeWith(['qemu-utils'], 'with a compressed image', () => {
    test('measures the time until Quarry has written the base files', async () => {
      const small = ['--scenario', 'same-image', '--hosts', '2', '--scale', '1/256', '--link', '1Gbit/s'];
      const { code, out, err } = await runStorm([...small, '--compressed', '--against', 'direct']);
      expect(err).toContain('quarry placed 2 of 2 base files');
      expect(err).toContain('direct placed 0 of 2 base files');
      expect(code, out).toBe(0);
    });
  });

  describeWith(['qemu-utils', 'e2fsprogs'], 'with a tenth of the default instances', () => {
    test('prepares correct disks from chunks cached on other hosts', { timeout: 1_200_000 }, async () => {
      await using directory = await mkdtempDisposable(join(tmpdir(), 'quarry-disk-'));
      const file = join(directory.path, 'reference-cloud.toml');
      const referenceCloud = await readFile(
        join(import.meta.dirname, '../../packages/scenario/scenarios/reference-cloud.toml'),
        'utf8',
      );
      await writeFile(file, referenceCloud.replaceAll('count = 100', 'count = 10'));
      const small = ['--hosts', '4', '--scale', '1/256', '--link', '1Gbit/s'];
      const { code, out, err } = await runStorm(['--scenario', file, ...small, '--against', 'direct', '--json']);
      expect(code, out + err).toBe(0);
      const { played, contestants } = JSON.parse(out) as LoadTestResult;
      const [quarry, direct] = contestants as readonly MethodResult[];
      expect(played.join('\n')).toMatch(/30 different images.*30 snapshots.*ext4.*have shelved 30 snapshots/s);
      expect(err).toContain('quarry prepared 30 of 30 disks');
      for (const method of [quarry, direct]) {
        expect(method).toMatchObject({ right: 30, wrongBytes: 0 });
        expect(method?.ratio).toBeGreaterThanOrEqual(1);
      }
      // Without Quarry, Glance sends all 30 snapshots. With Quarry, it sends less than the size of three snapshots over
      // the whole simulated day, regardless of how many there are.
      expect(quarry?.dayStoreBytes).toBeLessThan((3 / 30) * (direct?.dayStoreBytes ?? 0));
    });
  });
});
