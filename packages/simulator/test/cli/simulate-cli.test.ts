import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { systemClock } from '@quarry/runtime';
import { exitCodes, scenarioNames } from '@quarry/scenario';
import { afterAll, beforeAll, describe, expect, test } from 'vitest';
import { simulateCli } from '../../src/main.ts';
import { stableFields } from '../../src/reports.ts';
import type { Simulate, SimulationResult } from '../../src/simulation.ts';
import { simulate } from '../../src/world/simulate.ts';

interface Output {
  readonly code: number;
  readonly out: string;
  readonly err: string;
}

async function cli(args: readonly string[], run: Simulate = simulate, stop = new AbortController()): Promise<Output> {
  const output = { out: '', err: '' };
  const code = await simulateCli(args, {
    out: { write: (text) => (output.out += text) },
    err: { write: (text) => (output.err += text) },
    clock: systemClock,
    signal: stop.signal,
    simulate: run,
  });
  return { code, ...output };
}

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
origin.isReadable = true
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

  test('prints a human-readable report that includes the lower bound', async () => {
    const { code, out, err } = await cli([...small, '--seed', '3']);
    expect(code).toBe(0);
    expect(err).toBe('');
    expect(out).toMatch(/^scenario +small-image, seed 3$/m);
    expect(out).toMatch(/^finished +5 of 5 unshelves, 5 expected$/m);
    expect(out).toMatch(/^makespan +[\d.]+ s \/ bound [\d.]+ s = [\d.]+ \(bound by .+\)$/m);
    expect(out).toMatch(/^invariants +all hold$/m);
  });

  test('prints one JSON object with --json, with the stable fields first and in order', async () => {
    const { code, out } = await cli([...small, '--json']);
    expect(code).toBe(0);
    expect(out.trimEnd()).not.toContain('\n');
    const report = JSON.parse(out) as Record<string, unknown>;
    expect(Object.keys(report).slice(0, stableFields.length)).toEqual(stableFields);
    expect(stableFields.join(' ')).toBe(
      'scenario seed hosts finished expectedToFinish makespanSeconds boundSeconds ratio p50Seconds p99Seconds originBytes uniqueBytes originAmplification duplicateBytes crossZoneBytes badChunksAccepted invariantsBroken realSeconds',
    );
    for (const field of stableFields) expect(typeof report[field]).toBe(field === 'scenario' ? 'string' : 'number');
    expect(report).toMatchObject({
      scenario: 'small-image',
      seed: 1,
      hosts: 5,
      finished: 5,
    });
    expect(report.ratio).toBeCloseTo(Number(report.makespanSeconds) / Number(report.boundSeconds), 9);
  });

  test('writes the JSON report to a file with --json FILE, and still prints the text report', async () => {
    const file = join(directory, 'report.json');
    const { out } = await cli([...small, '--json', file]);
    expect(out).toContain('makespan');
    expect(JSON.parse(readFileSync(file, 'utf8'))).toMatchObject({ scenario: 'small-image' });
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
