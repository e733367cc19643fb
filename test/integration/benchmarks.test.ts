// Tests the behavior of `npm run bench` that operators and CI jobs rely on. No test asserts on a measured time.
import { spawn, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import { mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join, resolve } from 'node:path';
import { findMissingForFuse } from '@quarry/rig';
import { afterAll, beforeAll, describe, expect, test } from 'vitest';
import { checkSame } from '../../benchmarks/files.ts';
import type { Step } from '../../benchmarks/night/resource-usage.ts';
import { describeIf, isInstalled } from '../setup/describe-with.ts';

const main = resolve(import.meta.dirname, '../../benchmarks', 'main.ts');
let directory = '';
beforeAll(() => {
  // Keep names short, because a daemon's socket path is limited to 107 bytes.
  directory = mkdtempSync(join(tmpdir(), 'qb-'));
});
afterAll(() => rmSync(directory, { recursive: true }));

function bench(...args: string[]): {
  readonly status: number | null;
  readonly stdout: string;
  readonly stderr: string;
} {
  return spawnSync(process.execPath, ['--conditions=source', main, ...args], { encoding: 'utf8' });
}

describe('npm run bench', () => {
  test('rejects invalid arguments and prints the usage', () => {
    const { status, stdout, stderr } = bench('gateway', '--only', 'everything');
    expect({ status, stdout }).toEqual({ status: 2, stdout: '' });
    expect(stderr).toContain('gateway has no part "everything". Available parts: miss, ');
    expect(stderr).toMatch(/Usage: npm run bench [^]*ingest [^]*--only [^]*rebuild /);
  });

  test.for(['ingest'])('compares %s with cp, writes the results and leaves no files behind', (name) => {
    const json = join(directory, `${name}.json`);
    const contents = ['random disk', 'zero heavy disk'];
    const only = contents.map((content) => content.replaceAll(' ', '-')).join();
    const { status, stdout, stderr, left } = run(name, '--size', '4MiB', '--only', only, '--json', json);
    expect({ status, stderr }).toEqual({ status: 0, stderr: expect.not.stringContaining('Error') });
    expect(stdout).toContain(`${name} random disk`);
    const report = JSON.parse(readFileSync(json, 'utf8')) as Stats;
    expect(jsonLine(stdout)).toEqual(report);
    checkForm(report, name);
    expect(Object.keys(report.ratios)).toEqual(contents);
    expect(report.results.map((result) => result.name)).toEqual(
      contents.flatMap((content) => [`${name} ${content}`, `cp ${content}`]),
    );
    expect(left).toEqual([]);
  });

  test('signs queued offers in the offers benchmark without reading image data from Glance', () => {
    const { status, stdout, stderr, left } = run('offers', '--count', '5', '--size', '4MiB');
    expect({ status, stderr, left }).toEqual({ status: 0, stderr: expect.not.stringContaining('Error'), left: [] });
    const report = jsonLine(stdout);
    expect(report).toMatchObject({ bench: 'offers', offerCount: 5, offered: 5, chunked: 0 });
    expect(report).toHaveProperty(
      'glanceBytes',
      expect.toSatisfy((bytes: number) => bytes > 0 && bytes < 2 ** 20),
    );
  });

  // These tests assert on byte counts, so they hold on any machine. The benchmark itself fails if a disk is incorrect.
  describeIf(
    [...findMissingForFuse(), ...(isInstalled('xfsprogs') ? [] : ['xfsprogs'])],
    'the shelve/unshelve benchmark (night)',
    () => {
      test.for(['xfs', 'xfs-private-base'])(
        'reads a local replica and its base file from the device once in every unshelve (%s)',
        (part) => {
          const { status, stdout, stderr, left } = run('night', '--size', '128MiB', '--only', part);
          expect({ status, stderr, left }).toEqual({
            status: 0,
            stderr: expect.not.stringContaining('Error'),
            left: [],
          });
          const { nights } = jsonLine(stdout) as unknown as { nights: Record<string, readonly Step[]> };
          const xfs = nights[part] ?? [];
          expect(xfs.map(({ storeBytes }) => storeBytes)).toEqual(Array(7).fill(0));
          const [onA, onB, again] = xfs.slice(3);
          // The first unshelve in a process also reads program files.
          const [dataMiB, codeMiB] = [128 * 1.2, 8];
          for (const step of [onA, onB, again]) expect(step?.diskReadBytes).toBeGreaterThan(dataMiB * 2 ** 20);
          for (const step of [onA, again]) expect(step?.readBytes).toBeLessThan((dataMiB + codeMiB) * 2 ** 20);
          expect(commandLines().filter((line) => line.includes(directory))).toEqual([]);
        },
      );
    },
  );

  describeIf(
    [...findMissingForFuse(), ...(isInstalled('xfsprogs') ? [] : ['xfsprogs'])],
    'the large snapshot benchmark',
    () => {
      test('shelves and unshelves without reading from the store', () => {
        const { status, stdout, stderr, left } = run('large', '--size', '64MiB');
        expect({ status, stderr, left }).toEqual({ status: 0, stderr: expect.not.stringContaining('Error'), left: [] });
        const { steps } = jsonLine(stdout) as unknown as { steps: readonly Step[] };
        expect(steps.map(({ storeBytes }) => storeBytes)).toEqual(Array(9).fill(0));
      });
    },
  );

  test('runs synthetic chunks through every step of a snapshot in the chunks benchmark', () => {
    const { status, stdout, stderr } = run('chunks', '--size', '512MiB');
    expect({ status, stderr }).toEqual({ status: 0, stderr: expect.not.stringContaining('Error') });
    expect(jsonLine(stdout)).toMatchObject({ bench: 'chunks', chunkCount: 8192 });
  });

  test.for([
    ['differs in one byte', 'abd', 'differ'],
    ['is truncated', 'ab', 'EOF'],
  ] as const)('detects a received image that %s', async ([, received, message]) => {
    const paths = [join(directory, 'sent'), join(directory, 'received')] as const;
    writeFileSync(paths[0], 'abc');
    writeFileSync(paths[1], received);
    await expect(checkSame(...paths, new AbortController().signal)).rejects.toThrow(message);
  });

  test('leaves no processes or files behind when interrupted', async () => {
    const work = mkdtempSync(join(directory, 's-'));
    const args = ['transfer', '--size', '16MiB', '--runs', '1000', '--dir', work];
    const child = spawn(process.execPath, ['--conditions=source', main, ...args], {
      stdio: ['ignore', 'ignore', 'pipe'],
    });
    const ended = once(child, 'exit');
    // Keep reading until the child exits, because it would fail if it wrote to a closed pipe.
    const hasMeasured = new Promise<void>((resolve) => {
      let output = '';
      child.stderr.on('data', (part) => {
        output += String(part);
        if (output.includes('took')) resolve();
      });
    });
    await Promise.race([hasMeasured, ended]);
    child.kill('SIGINT');
    expect(await ended).toEqual([130, null]);
    expect(readdirSync(work)).toEqual([]);
    if (process.platform === 'linux') expect(commandLines().filter((line) => line.includes(work))).toEqual([]);
  });
});

interface Stats {
  readonly results: readonly Record<string, unknown>[];
  readonly ratios: Readonly<Record<string, number>>;
  readonly notRun: readonly { readonly name: string; readonly why: string }[];
}

/** Runs one round of a benchmark in a new directory. `left` lists the files that remain there afterwards. */
function run(name: string, ...args: string[]): ReturnType<typeof bench> & { readonly left: readonly string[] } {
  const work = mkdtempSync(join(directory, 'w-'));
  const ran = bench(name, '--runs', '1', '--dir', work, ...args);
  return { ...ran, left: readdirSync(work) };
}

function jsonLine(stdout: string): Stats {
  const lines = stdout.split('\n').filter((line) => line.startsWith('{'));
  expect(lines).toHaveLength(1);
  return JSON.parse(lines[0] ?? '') as Stats;
}

function checkForm(report: Stats, name: string): void {
  expect(report).toMatchObject({ bench: name, runs: 1, node: process.version, commit: expect.any(String) });
  expect(report.results.length).toBeGreaterThan(0);
  expect(new Set(report.results.map((result) => result['name'])).size).toBe(report.results.length);
  for (const { name: row, ...stats } of report.results) {
    expect(row).toEqual(expect.any(String));
    expect(stats['mbPerSecond'] ?? stats['perSecond'] ?? stats['seconds']).toBeGreaterThan(0);
    if (stats['mbPerSecond'] !== undefined) expect(stats['receiverCpuSecondsPerGb']).toBeGreaterThanOrEqual(0);
  }
  for (const value of Object.values(report.ratios)) expect(value).toBeGreaterThan(0);
  expect(report.notRun).toEqual(expect.any(Array));
}

function commandLines(): string[] {
  return readdirSync('/proc')
    .filter((name) => /^\d+$/.test(name))
    .flatMap((pid) => {
      try {
        return readFileSync(`/proc/${pid}/cmdline`, 'utf8');
      } catch {
        return []; // the process has already exited
      }
    });
}
