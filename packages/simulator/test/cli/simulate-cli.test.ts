import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import type { LoadTestReport } from '@quarry/console/build-report';
import { exitCodes, scenarioNames } from '@quarry/scenario';
import { afterAll, beforeAll, describe, expect, test } from 'vitest';
import type { Summary } from '../../src/reports/summary.ts';
import type { Simulate, SimulationResult } from '../../src/simulation.ts';
import { simulate } from '../../src/world/simulate.ts';
import { cli } from '../support/run-cli.ts';

/** Wraps the real simulator to alter its result. */
function changing(change: (result: SimulationResult, seed: number) => SimulationResult): Simulate {
  return async (storm, options) => change(await simulate(storm, options), storm.seed);
}

const sound = changing((result) => ({ ...result, broken: [] }));
const breaking = changing((result) => ({
  ...result,
  report: { ...result.report, invariantsBroken: 1 },
  broken: [{ atMs: 1500, name: 'budgetExceeded', message: '2 MiB left the origin in one second' }],
}));

/** The seed determines which two hosts are killed. */
const someDie = `
about = "Some die."
hosts.count = 8
[[images]]
name = "image"
size = "64MiB"
[[unshelves]]
images = "image"
[[faults]]
kind = "kill"
hosts = "25%"
at = "0.5T"
`;

const small = ['--scenario', 'small-image', '--hosts', '5'];
let directory = '';
beforeAll(() => (directory = mkdtempSync(join(tmpdir(), 'simulate-'))));
afterAll(() => rmSync(directory, { recursive: true }));

describe('npm run simulate', () => {
  test('lists the built-in scenarios with their descriptions', async () => {
    const { code, out } = await cli(['--list']);
    expect(code).toBe(0);
    expect(out.trimEnd().split('\n')).toHaveLength(scenarioNames().length);
    for (const { name, about } of scenarioNames())
      expect(out).toMatch(new RegExp(`^${name} +${RegExp.escape(about)}$`, 'm'));
    expect(JSON.parse((await cli(['--list', '--json'])).out)).toEqual(scenarioNames());
  });

  test('leads with the comparison with stock Nova, and omits the scheduler statistics', async () => {
    const { code, out, err } = await cli(small);
    expect({ code, err }).toEqual({ code: 0, err: '' });
    expect(out).toMatch(/^small-image: 5 unshelves on 5 hosts\n\n +Without Quarry +With Quarry\nCompletion time /);
    expect(out).toMatch(/^Bottleneck with Quarry: Nova's own time per unshelve/m);
    expect(out).not.toContain('makespan');
  });

  test('adds the scheduler statistics and the lower bound with --details', async () => {
    const { code, out, err } = await cli([...small, '--seed', '3', '--details']);
    expect(code).toBe(0);
    expect(err).toBe('');
    expect(out).toMatch(/^scenario +small-image, seed 3$/m);
    expect(out).toMatch(/^finished +5 of 5 unshelves, 5 expected$/m);
    expect(out).toMatch(/^makespan +[\d.]+ s \/ bound [\d.]+ s = [\d.]+ \(bound by .+\)$/m);
    expect(out).toMatch(/^invariants +all hold$/m);
  });

  test('prints one JSON object with --json', async () => {
    const { code, out } = await cli([...small, '--json']);
    expect(code).toBe(0);
    expect(out.trimEnd()).not.toContain('\n');
    const report = JSON.parse(out) as Record<string, unknown>;
    expect(report).toMatchObject({
      scenario: 'small-image',
      seed: 1,
      hosts: 5,
      finished: 5,
    });
    // The fields that the manual promises to keep.
    const [number, string] = [expect.any(Number), expect.any(String)];
    const outcome = { completionSeconds: number, storeBytes: number, bottleneck: string };
    const traffic = { seederBytes: number, peerBytes: number };
    expect(report).toMatchObject({ ...outcome, ...traffic, unshelves: number, withoutQuarry: outcome });
    expect(report.ratio).toBeCloseTo(Number(report.makespanSeconds) / Number(report.boundSeconds), 9);
  });

  test('writes the JSON report to a file with --json FILE, and still prints the text report', async () => {
    const file = join(directory, 'report.json');
    const { out } = await cli([...small, '--json', file]);
    expect(out).toContain('Completion time');
    expect(JSON.parse(readFileSync(file, 'utf8'))).toMatchObject({ scenario: 'small-image' });
  });

  test('writes an HTML report whose chart adds up to the bytes read from the store', async () => {
    const file = join(directory, 'report.html');
    const { code, out, err } = await cli(['--scenario', 'unread-image', '--hosts', '4', '--json', '--report', file]);
    expect({ code, err }).toEqual({ code: 0, err: `Report written to ${file}\n` });
    const [, data = ''] = /<script id="report"[^>]*>(.*?)<\/script>/s.exec(readFileSync(file, 'utf8')) ?? [];
    const { store, baseline, frames } = JSON.parse(data) as LoadTestReport;
    const { storeBytes, withoutQuarry } = JSON.parse(out) as Summary;
    const sum = (samples: readonly number[] = []): number => samples.reduce((total, bytes) => total + bytes, 0);
    expect(sum(store.sentBytes) / storeBytes).toBeCloseTo(1, 3);
    expect(sum(baseline?.sentBytes) / withoutQuarry.storeBytes).toBeCloseTo(1, 3);
    expect(frames.at(-1)?.hosts).toHaveLength(4);
  });

  test('writes an identical trace for the same seed, and a different trace for another seed', async () => {
    const scenario = join(directory, 'some-die.toml');
    writeFileSync(scenario, someDie);
    const trace = async (seed: number, name: string): Promise<string> => {
      const file = join(directory, name);
      expect((await cli(['--scenario', scenario, '--seed', String(seed), '--trace', file])).code).toBe(0);
      return readFileSync(file, 'utf8');
    };
    const first = await trace(1, 'a.json');
    expect(await trace(1, 'b.json')).toBe(first);
    expect(await trace(2, 'c.json')).not.toBe(first);
    const events = JSON.parse(first) as { readonly ph: string; readonly cat?: string; readonly name: string }[];
    expect(events.filter(({ name }) => name === 'process_name')).toHaveLength(8 + 1 + 2);
    const spans = (kind: string): number => events.filter(({ ph, cat }) => ph === 'X' && cat === kind).length;
    expect(spans('unshelve')).toBe(8);
    expect(spans('receive')).toBeGreaterThan(6 * 32);
    expect(spans('send')).toBeGreaterThanOrEqual(32);
    expect(events.filter(({ cat, name }) => cat === 'fault' && name === 'kill')).toHaveLength(2);
  });

  test('prints the violation and exits with code 1 when an invariant is violated', async () => {
    const { code, out } = await cli(small, breaking);
    expect(code).toBe(exitCodes.broken.code);
    expect(out).toContain('VIOLATION at 1.500 s: budgetExceeded: 2 MiB left the origin in one second');
  });

  test('exits with code 1 when an unshelve that was expected to finish did not', async () => {
    const one = changing((result) => ({ ...result, report: { ...result.report, finished: 4 } }));
    expect((await cli(small, one)).code).toBe(exitCodes.broken.code);
  });

  test('prints a message and exits with code 130 when interrupted', async () => {
    const stop = new AbortController();
    const stopping: Simulate = (storm, options) => {
      stop.abort(new Error('stopped by SIGINT'));
      options.signal?.throwIfAborted();
      return simulate(storm, options);
    };
    const { code, out, err } = await cli(small, stopping, stop);
    expect({ code, out }).toEqual({ code: 130, out: '' });
    expect(err).toContain('stopped');
  });

  test.for([
    [['--scenario', 'same-imgae'], 'unknown scenario "same-imgae"'],
    [['--scenario', 'same-imgae'], 'same-image'],
    [['--scenario', './nowhere.toml'], 'nowhere.toml'],
    [[...small, '--seed', '1.5'], 'must be an integer'],
    [[...small, '--hosts', '0'], 'integer from 1'],
    [[...small, '--link', '100Mb/s'], '20Mbit/s'],
    [[...small, '--link', '300'], '20Mbit/s'],
    [[...small, '--report', '/nowhere/r.html'], 'cannot write the report to /nowhere/r.html (ENOENT)'],
    [[...small, '--scale', '1/0'], '1/32'],
    [['--chaos', '--runs', 'many'], 'must be an integer'],
    [[], '--scenario'],
    [[...small, '--chaos'], "'--scenario <name|file>' cannot be used with option '--chaos'"],
    [['--chaos', '--hosts', '5'], "'--chaos' cannot be used with option '--hosts <n>'"],
    [['--chaos', '--trace', 'x.json'], '--trace requires a single run'],
    [[...small, '--trace', '/nowhere/at/all.json'], 'cannot write the trace to /nowhere/at/all.json (ENOENT)'],
    [[...small, '--loud'], "unknown option '--loud'"],
    [['same-image'], 'too many arguments'],
  ] as const)('rejects the arguments %j with exit code 2 and the message "%s"', async ([args, message]) => {
    const { code, out, err } = await cli(args);
    expect({ code, out }).toEqual({ code: exitCodes.usage.code, out: '' });
    expect(err).toContain(message);
  });

  test('rejects a malformed scenario file and reports its path', async () => {
    const file = join(directory, 'bad.toml');
    writeFileSync(file, 'hosts = 3\n');
    const { code, err } = await cli(['--scenario', file]);
    expect(code).toBe(exitCodes.usage.code);
    expect(err).toContain(file);
  });

  test('includes examples and exit codes in --help', async () => {
    const { code, out } = await cli(['--help']);
    expect(code).toBe(0);
    expect(out).toContain('npm run simulate -- --chaos --runs 2000');
    expect(out).toContain('130 stopped');
  });
});

describe('npm run simulate -- --chaos', () => {
  test('prints each failed seed with the command that reproduces it', async () => {
    const third = changing((result, seed) =>
      seed === 12
        ? { ...result, broken: [{ atMs: 20, name: 'hung', message: 'h3 waits' }] }
        : { ...result, broken: [] },
    );
    const { code, out } = await cli(['--chaos', '--from', '10', '--runs', '4'], third);
    expect(code).toBe(exitCodes.broken.code);
    expect(out).toContain(
      'seed 12 FAILED\n  at 0.020 s: hung: h3 waits\n  to reproduce: npm run simulate -- --chaos --seed 12\n',
    );
    expect(out).toContain('4 seeds starting at 10: 1 FAILED: 12');
  });

  test('stops after --max-failures failed seeds, and reports them in one JSON object', async () => {
    const { code, out } = await cli(['--chaos', '--runs', '9', '--max-failures', '2', '--json'], breaking);
    expect(code).toBe(exitCodes.broken.code);
    expect(JSON.parse(out)).toMatchObject({
      fromSeed: 1,
      runs: 2,
      failed: 2,
      failures: [{ seed: 1, replay: 'npm run simulate -- --chaos --seed 1' }, { seed: 2 }],
    });
  });

  test('reports an exception as a failed seed and continues with the next seed', async () => {
    const throwing: Simulate = (storm, options) =>
      storm.seed === 1 ? Promise.reject(new TypeError('no such piece')) : sound(storm, options);
    const { code, out } = await cli(['--chaos', '--runs', '2'], throwing);
    expect(code).toBe(exitCodes.broken.code);
    expect(out).toContain('TypeError: no such piece');
    expect(out).toContain('2 seeds starting at 1: 1 FAILED: 1');
  });

  test('reports the failures found so far and exits with code 130 when interrupted', async () => {
    const stop = new AbortController();
    const stopping: Simulate = (storm, options) => {
      if (storm.seed === 3) stop.abort(new Error('stopped by SIGINT'));
      options.signal?.throwIfAborted();
      return breaking(storm, options);
    };
    const { code, out } = await cli(['--chaos', '--runs', '9', '--max-failures', '9'], stopping, stop);
    expect(code).toBe(exitCodes.interrupted.code);
    expect(out).toContain('2 seeds starting at 1: 2 FAILED: 1 2 (stopped early, 7 not run)');
  });

  test('runs a single random scenario with --seed, and reports it like any other scenario', async () => {
    const { out } = await cli(['--chaos', '--seed', '17', '--json']);
    expect(JSON.parse(out)).toMatchObject({ scenario: 'chaos-17', seed: 17 });
  });
});
