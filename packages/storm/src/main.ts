import { mkdir, writeFile } from 'node:fs/promises';
import { resolve } from 'node:path';
import { buildReport } from '@quarry/console/build-report';
import { systemClock } from '@quarry/runtime';
import {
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
import type { DownloadMethod } from './download-method.ts';
import { createAria2 } from './methods/aria2.ts';
import { createDirect } from './methods/direct.ts';
import { createQuarry } from './methods/quarry.ts';
import { untilDisk } from './methods/until-disk.ts';
import { monthCli } from './month/month-cli.ts';
import { textReport } from './run/reports.ts';
import { runLoadTest } from './run/run-load-test.ts';
import { isGood } from './run/load-test-result.ts';
import { onSite } from './site.ts';
import { baseOf } from './source-images.ts';
import { cannotWrite, LoadTestError } from './load-test-error.ts';
import { loadTestReport } from './watch/load-test-report.ts';
import { watched } from './watch/watch-storm.ts';
import type { Recording } from './watch/watch-storm.ts';

interface LoadTestOptions {
  readonly scenario?: string;
  readonly hosts?: number;
  readonly seed: number;
  readonly runs: number;
  /** Bytes per second, or `file` to use the rate from the scenario file. */
  readonly link: number | 'file';
  readonly scale: number;
  readonly against: readonly DownloadMethod[];
  /**
   * When an unshelve counts as finished: the gateway has sent the last byte, `quarry fetch` has exited, or the disk is
   * ready.
   */
  readonly until: 'image' | 'file' | 'disk';
  readonly compressed?: boolean;
  readonly json?: boolean | string;
  readonly report?: string;
  readonly logs?: string;
  readonly list?: boolean;
}

/** The download methods that `--against` accepts. Quarry always runs. */
export const otherMethods: readonly DownloadMethod[] = [createAria2(), createDirect()];
const otherNames = `${otherMethods.map(({ name }) => name).join(', ')}, or all`;

const LINK = '20Mbit/s';
const SCALE = '1/32';
/** Option defaults that apply when `--scenario` is not given. */
const MISSION: Partial<LoadTestOptions> = {
  scenario: 'reference-cloud',
  until: 'disk',
  against: against('direct'),
  report: 'load-test-report.html',
};

const text = `
Without --scenario, the load test runs "--scenario reference-cloud --until disk --against direct": 25 hosts shelve 300 instances,
which are then unshelved on other hosts, first with Quarry and then directly from Glance. This requires 5 GiB of memory,
15 GiB of disk space and two CPU cores. It prints the URL of a live console and writes a report to load-test-report.html.

Everything runs on this machine. Each host is a network namespace with a rate-limited link and a real daemon. At the end,
every image is compared with its source byte by byte. Because all hosts share this machine's CPUs, links and images are
scaled down, by default to ${LINK} and ${SCALE} of the image size. T*, the theoretical lower bound on completion time, scales
with them. If the "idle" column of the results shows that the CPUs were the bottleneck, use a slower --link.

Examples:
  ${commands.storm}
  ${commands.storm} --hosts 100
  ${commands.storm} --list
  ${commands.storm} --scenario same-image --hosts 20 --against all
  ${commands.storm} --scenario same-image --hosts 4 --link 1Gbit/s --scale 1 --against aria2,direct
  ${commands.storm} --scenario same-image --hosts 4 --link 25Gbit/s --scale 1 --against aria2 --until disk --runs 5
  ${commands.storm} --scenario same-image --hosts 4 --link 1Gbit/s --scale 1 --against aria2 --until disk --compressed
  ${commands.storm} --hosts 20 --json
  ${commands.storm} --scenario my-storm.toml --link file --scale 1

"${commands.storm} month" runs the month test instead: a simulated month of shelves and unshelves that does not require
root. It has its own --help.

Exit codes: ${Object.values(exitCodes)
  .map(({ code, doc }) => `${code} ${doc}`)
  .join('; ')}.
See docs/load-harness.md for how to read the results and write a scenario.`;

function loadTestCommand(): Command {
  return new Command(commands.storm)
    .description('Runs an unshelve storm load test with real daemons over rate-limited links. Requires Linux and root.')
    .option('--scenario <name|file>', 'a scenario name from --list, or a TOML file (see docs/load-harness.md)')
    .option('--hosts <n>', 'number of hosts (default: from the scenario)', wholeNumber(1, 250))
    .option('--against <names>', `compare Quarry with ${otherNames}`, against, [])
    .option('--runs <n>', 'run each method this often, in rotating order, and show the median', wholeNumber(1, 99), 1)
    .option('--seed <n>', 'random seed', seedNumber, 1)
    .option(
      '--link <rate>',
      'link rate of each host; other links are scaled in proportion. "file" uses the rates in the scenario',
      linkRate,
      linkRate(LINK),
    )
    .option('--scale <fraction>', 'scale images down to this fraction of their size', imageScale, imageScale(SCALE))
    .addOption(
      new Option(
        '--until <what>',
        'measure until the gateway has sent the image, "quarry fetch" has written the file, or the instance\'s disk is ready',
      )
        .choices(['image', 'file', 'disk'])
        .default('image'),
    )
    .option('--compressed', 'with --until disk: store images in Glance as compressed qcow2, which Nova must convert')
    .option('--json [file]', 'print the results as JSON, or write them to this file')
    .option('--report <file>', 'write the results and charts to a self-contained HTML file')
    .option('--logs <dir>', 'write the logs of all processes to this directory')
    .option('--list', 'list the built-in scenarios')
    .addHelpText('after', text)
    .showHelpAfterError(`Run "${commands.storm} --help" for a list of options.`)
    .allowExcessArguments(false)
    .exitOverride();
}

/** Runs `npm run storm` with the given arguments and returns the exit code. */
export async function loadTestCli(args: readonly string[], context: CommandContext): Promise<number> {
  if (args[0] === 'month') return await monthCli(args.slice(1), context);
  const { out, err } = context;
  const program = loadTestCommand().configureOutput({
    writeOut: (written) => void out.write(written),
    writeErr: (written) => void err.write(written),
  });
  try {
    program.parse(args, { from: 'user' });
    if (program.getOptionValue('scenario') === undefined)
      for (const [name, value] of Object.entries(MISSION))
        if (program.getOptionValueSource(name) !== 'cli') program.setOptionValue(name, value);
    return await run(program.opts<LoadTestOptions>(), context);
  } catch (error) {
    return reportError('storm', error, context, ['STORM_PART_FAILED']);
  }
}

async function run(options: LoadTestOptions, context: CommandContext): Promise<number> {
  const { scenario, hosts, seed, scale, json, report, logs, runs } = options;
  const link = options.link === 'file' ? undefined : options.link;
  if (options.list) {
    context.out.write(scenarioList(json === true));
    return exitCodes.ok.code;
  }
  const deps = { ...context, line: createProgressLine(context) };
  const print = async (result: object, toText: string, hasSucceeded: boolean): Promise<number> => {
    if (typeof json === 'string')
      await writeFile(json, `${JSON.stringify(result, undefined, 2)}\n`).catch(cannotWrite(json));
    context.out.write(json === true ? `${JSON.stringify(result)}\n` : `${toText}\n`);
    return (hasSucceeded ? exitCodes.ok : exitCodes.broken).code;
  };
  const storm = expandScenario(loadScenario(scenario ?? ''), { seed, hosts, link, scale });
  const isCompressed = options.compressed === true;
  if (isCompressed && (options.until !== 'disk' || !isEachDownloadNew(storm))) {
    const message = '--compressed requires --until disk and a scenario with only new images, such as same-image';
    throw new LoadTestError('STORM_BAD_ARGUMENT', message);
  }
  if (runs > 1 && (report !== undefined || logs !== undefined))
    throw new LoadTestError('STORM_BAD_ARGUMENT', '--runs requires --scenario, and excludes --report and --logs');
  const chosen = [createQuarry(undefined, options.until === 'file' ? 'file' : 'gateway'), ...options.against];
  const recordings = new Map<string, Recording>();
  const methods = (options.until === 'disk' ? chosen.map(untilDisk) : chosen).map((method) =>
    watched(method, report === undefined ? undefined : recordings),
  );
  if (logs !== undefined) await mkdir(logs, { recursive: true }).catch(cannotWrite(logs));
  const result = await onSite(storm, { ...deps, until: options.until, isCompressed }, (site) =>
    runLoadTest(site, { methods, runs, logs: logs && resolve(logs) }),
  );
  const code = await print(result, textReport(result), isGood(result));
  if (report !== undefined) {
    const page = await buildReport(loadTestReport(result, storm.origin.budgetBytesPerSecond, recordings));
    await writeFile(report, page).catch(cannotWrite(report));
    context.err.write(`Report written to ${resolve(report)}\n`);
  }
  return code;
}

/**
 * Whether every download starts cold: there are no snapshots, no host has cached data, and no host downloads the same
 * image twice.
 */
function isEachDownloadNew(storm: Storm): boolean {
  const { images, shelves, holdings, unshelves } = storm;
  if (shelves.length + holdings.length > 0 || images.some((_, image) => baseOf(storm, image) !== undefined))
    return false;
  return new Set(unshelves.map(({ host, image }) => `${host} ${image}`)).size === unshelves.length;
}

function against(value: string): readonly DownloadMethod[] {
  if (value === 'all') return otherMethods;
  return [...new Set(value.split(',').map((name) => name.trim()))].map((wanted) => {
    const found = otherMethods.find(({ name }) => name === wanted);
    if (found) return found;
    throw new LoadTestError(
      'STORM_BAD_ARGUMENT',
      `unknown download method "${wanted}": use ${otherNames}. Quarry always runs`,
    );
  });
}

// If this process is killed, the next run cleans up after it.
if (import.meta.main)
  await runProgram((signal) =>
    loadTestCli(process.argv.slice(2), { out: process.stdout, err: process.stderr, clock: systemClock, signal }),
  );
