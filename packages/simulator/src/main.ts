import { closeSync, openSync, writeFileSync } from 'node:fs';
import { resolve } from 'node:path';
import { buildReport } from '@quarry/console/build-report';
import { CodedError, errorCode, formatDuration, systemClock } from '@quarry/runtime';
import {
  boundOf,
  commands,
  createProgressLine,
  exitCodes,
  expandScenario,
  imageScale,
  linkRate,
  loadScenario,
  reportError,
  runProgram,
  scenarioList,
  seedNumber,
  wholeNumber,
} from '@quarry/scenario';
import type { CommandContext, Storm } from '@quarry/scenario';
import { Command, Option } from 'commander';
import { randomStorm } from './chaos/random-storm.ts';
import { hasFailed, runChaos } from './chaos/run-chaos.ts';
import { predict } from './predict.ts';
import { chaosFailureText, chaosText, detailsJson, detailsText, replayOf, violationLines } from './reports/details.ts';
import { htmlReport } from './reports/html-report.ts';
import { summarize, summaryText } from './reports/summary.ts';
import { expandToModel, UNSCALED } from './scaling.ts';
import type { Scale } from './scaling.ts';
import type { Simulate, SimulationOptions, SimulationResult } from './simulation.ts';
import { createTraceWriter, tracePlaces } from './trace.ts';
import type { TraceWriter } from './trace.ts';
import { simulate } from './world/simulate.ts';

/** `simulate` is injected so that tests can replace it. */
export interface SimulateContext extends CommandContext {
  readonly simulate: Simulate;
}

interface Flags {
  readonly scenario?: string;
  readonly seed?: number;
  readonly hosts?: number;
  readonly link?: number | 'file';
  readonly scale?: number;
  readonly exact?: boolean;
  readonly details?: boolean;
  readonly report?: string;
  readonly json?: boolean | string | undefined;
  readonly trace?: string;
  readonly list?: boolean;
  readonly chaos?: boolean;
  readonly runs: number;
  readonly from: number;
  readonly maxFailures: number;
}

class SimulatorError extends CodedError<'SIMULATOR_BAD_ARGUMENT' | 'SIMULATOR_FILE'> {}

const DEFAULT_SEED = 1;

const examples = `
Examples:
  ${commands.simulate} --scenario example-cloud --report report.html
  ${commands.simulate} --scenario my-cloud.toml --hosts 200 --json
  ${commands.simulate} --scenario killed --details --trace killed.json  # open it at ui.perfetto.dev
  ${commands.simulate} --chaos --runs 2000                              # search for bugs
  ${commands.simulate} --chaos --seed 1234 --trace 1234.json            # reproduce one of these runs

Exit codes: ${Object.values(exitCodes)
  .map(({ code, doc }) => `${code} ${doc}`)
  .join('; ')}.
docs/load-harness.md explains the results and how to write a scenario.`;

function simulateCommand(): Command {
  const count = wholeNumber(1, 1e9);
  return new Command(commands.simulate)
    .description(
      'Predict how long a mass unshelve takes and how much it reads from the Glance store, with and without Quarry',
    )
    .addOption(
      new Option(
        '--scenario <name|file>',
        'a built-in scenario (see --list) or a TOML file (see docs/load-harness.md)',
      ).conflicts(['chaos', 'runs', 'from', 'maxFailures']),
    )
    .option(
      '--seed <n>',
      `random seed; with --chaos, reproduces the run with this seed (default ${DEFAULT_SEED})`,
      seedNumber,
    )
    .option('--hosts <n>', 'number of hosts (default: from the scenario)', count)
    .option(
      '--link <rate>',
      'link rate of each host, such as 10Gbit/s; other links scale proportionally (default: from the scenario)',
      linkRate,
    )
    .option('--scale <fraction>', 'multiply all image sizes by this fraction, such as 1/2', imageScale)
    .option('--json [file]', 'print the results as JSON, or write them to this file')
    .option('--report <file>', 'write the results and charts to a self-contained HTML file')
    .option('--list', 'list the built-in scenarios')
    .optionsGroup('Options for contributors:')
    .option('--details', "also print the scheduler's statistics")
    .option('--exact', 'simulate a large scenario chunk by chunk instead of as a scaled model, which can take hours')
    .option('--trace <file>', "write a trace of the model's events for ui.perfetto.dev (about 400 bytes per stream)")
    .addOption(
      new Option(
        '--chaos',
        'run small random scenarios with random faults to search for invariant violations',
      ).conflicts(['hosts', 'link', 'scale', 'report']),
    )
    .option('--runs <n>', 'with --chaos: number of seeds to run', count, 200)
    .option('--from <seed>', 'with --chaos: first seed to run', seedNumber, 1)
    .option('--max-failures <n>', 'with --chaos: stop after this many failures', count, 5)
    .addHelpText('after', examples)
    .showHelpAfterError('(use --help to list all options)')
    .allowExcessArguments(false)
    .exitOverride();
}

/** Runs `npm run simulate` with these arguments, and returns the exit code. */
export async function simulateCli(args: readonly string[], context: SimulateContext): Promise<number> {
  const { out, err } = context;
  const program = simulateCommand().configureOutput({
    writeOut: (text) => void out.write(text),
    writeErr: (text) => void err.write(text),
  });
  try {
    program.parse(args, { from: 'user' });
    return await run(program.opts<Flags>(), context);
  } catch (error) {
    return reportError('simulate', error, context);
  }
}

async function run(flags: Flags, context: SimulateContext): Promise<number> {
  const { scenario, seed, hosts, scale, json, list, chaos, trace } = flags;
  if (list) {
    context.out.write(scenarioList(json === true));
    return exitCodes.ok.code;
  }
  if (chaos && seed !== undefined) return await replayChaos(randomStorm(seed), flags, context);
  if (chaos && trace === undefined) return await searchForErrors(flags, context);
  if (scenario === undefined) {
    const what = chaos
      ? '--trace requires a single run: add --seed'
      : 'specify a scenario with --scenario (see --list)';
    throw new SimulatorError('SIMULATOR_BAD_ARGUMENT', what);
  }
  const parsed = loadScenario(scenario);
  const options = { seed: seed ?? DEFAULT_SEED, hosts, link: flags.link === 'file' ? undefined : flags.link, scale };
  const model = flags.exact
    ? { storm: expandScenario(parsed, options), scale: UNSCALED }
    : expandToModel(parsed, options);
  return await runScenario(model, flags, context);
}

interface Model {
  readonly storm: Storm;
  readonly scale: Scale;
}

async function runScenario(model: Model, flags: Flags, context: SimulateContext): Promise<number> {
  const startedAtMs = context.clock.now();
  const prediction = await observing(model, flags, context, (options) => predict(context.simulate, model, options));
  const seconds = secondsSince(startedAtMs, context);
  const { quarry, bound, scale } = prediction;
  const scaling = `${'model'.padEnd(12)}sizes divided by ${scale.bytes}, times divided by ${scale.time.toFixed(1)}`;
  const details = flags.details ? ['', detailsText(quarry, bound, seconds), scaling] : [];
  const text = [summaryText(prediction), ...details, ...violationLines(quarry)].join('\n');
  const { report } = flags;
  if (report !== undefined) {
    const page = await buildReport(htmlReport(prediction, text));
    writing('the report', report, () => writeFileSync(report, page));
  }
  print({ ...summarize(prediction), ...detailsJson(quarry, seconds), scale }, text, flags, context);
  if (report !== undefined) context.err.write(`Report written to ${resolve(report)}\n`);
  return exitCodeOf(quarry);
}

async function replayChaos(storm: Storm, flags: Flags, context: SimulateContext): Promise<number> {
  const startedAtMs = context.clock.now();
  const model = { storm, scale: UNSCALED };
  const result = await observing(model, flags, context, (options) => context.simulate(storm, options));
  const seconds = secondsSince(startedAtMs, context);
  const text = [detailsText(result, boundOf(storm), seconds), ...violationLines(result)].join('\n');
  print(detailsJson(result, seconds), text, flags, context);
  return exitCodeOf(result);
}

/** Runs one simulation with a progress line, and with a trace file if `--trace` is set. */
async function observing<T>(
  { storm, scale }: Model,
  flags: Pick<Flags, 'trace'>,
  context: SimulateContext,
  run: (options: SimulationOptions) => Promise<T>,
): Promise<T> {
  const line = createProgressLine(context);
  const trace = flags.trace === undefined ? undefined : openTraceFile(flags.trace, tracePlaces(storm).names);
  const onProgress = (modelMs: number, finished: number): void => {
    const elapsed = formatDuration(modelMs * scale.time);
    line.draw(`${storm.name}: ${finished} of ${storm.unshelves.length} finished after ${elapsed}`);
  };
  try {
    return await run({ trace, signal: context.signal, onProgress });
  } finally {
    line.end();
    trace?.close();
  }
}

function exitCodeOf({ report, broken }: SimulationResult): number {
  const isGood = broken.length === 0 && report.invariantsBroken === 0 && report.finished >= report.expectedToFinish;
  return (isGood ? exitCodes.ok : exitCodes.broken).code;
}

/** Simulates a range of random scenarios, and prints each failure with the command that reproduces it. */
async function searchForErrors(
  { from: fromSeed, runs, maxFailures, json }: Flags,
  context: SimulateContext,
): Promise<number> {
  const { signal, clock, out } = context;
  const line = createProgressLine(context);
  const startedAtMs = clock.now();
  const summary = await runChaos(context.simulate, {
    fromSeed,
    runs,
    maxFailures,
    signal,
    onOutcome(outcome, soFar) {
      line.draw(`chaos: ${soFar.runs} of ${runs} seeds, ${soFar.failures.length} failed`);
      if (!hasFailed(outcome) || json === true) return;
      line.end();
      out.write(`${chaosFailureText(outcome)}\n`);
    },
  });
  line.end();
  const failures = summary.failures.map((outcome) => ({ ...outcome, replay: replayOf(outcome.seed) }));
  const seconds = secondsSince(startedAtMs, context);
  const report = { ...summary, failed: failures.length, realSeconds: seconds, failures };
  print(report, chaosText(summary, runs, seconds), { json }, context);
  if (signal.aborted) return exitCodes.interrupted.code;
  return (failures.length === 0 ? exitCodes.ok : exitCodes.broken).code;
}

function secondsSince(startedAtMs: number, { clock }: SimulateContext): number {
  return Math.round(clock.now() - startedAtMs) / 1000;
}

/**
 * Prints the text report, or the JSON report if `json` is true. If `json` is a file name, also writes the JSON report
 * to that file.
 */
function print(report: object, text: string, { json }: Pick<Flags, 'json'>, { out }: SimulateContext): void {
  if (typeof json === 'string')
    writing('the report', json, () => writeFileSync(json, `${JSON.stringify(report, undefined, 2)}\n`));
  out.write(json === true ? `${JSON.stringify(report)}\n` : `${text}\n`);
}

/**
 * Opens a trace file for writing, overwriting any existing file.
 * @throws SimulatorError SIMULATOR_FILE if the file cannot be written
 */
export function openTraceFile(path: string, places: readonly string[]): TraceWriter {
  const file = writing('the trace', path, () => openSync(path, 'w'));
  const writer = createTraceWriter(places, (text) => writing('the trace', path, () => writeFileSync(file, text)));
  return {
    ...writer,
    close(atMs) {
      writer.close(atMs);
      closeSync(file);
    },
  };
}

function writing<T>(what: string, path: string, action: () => T): T {
  try {
    return action();
  } catch (cause) {
    throw new SimulatorError('SIMULATOR_FILE', `cannot write ${what} to ${path} (${errorCode(cause) ?? 'unknown'})`, {
      details: { path },
      cause,
    });
  }
}

if (import.meta.main)
  await runProgram((signal) =>
    simulateCli(process.argv.slice(2), {
      out: process.stdout,
      err: process.stderr,
      clock: systemClock,
      signal,
      simulate,
    }),
  );
