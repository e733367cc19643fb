// Entry point of `npm run bench -- NAME...`: runs benchmarks, prints their results, and writes them to a file with
// --json.
import { execFileSync } from 'node:child_process';
import { mkdir, mkdtemp, rm, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { parseArgs } from 'node:util';
import { errorCode, parseBytes } from '@quarry/runtime';
import type { Bench } from './bench.ts';
import { bittorrent } from './bittorrent.ts';
import { chunks } from './chunks/chunks.ts';
import { compact } from './compact.ts';
import { debian } from './debian/debian.ts';
import { dedupe } from './dedupe.ts';
import { gateway } from './gateway/gateway.ts';
import { ingest, rebuild } from './image.ts';
import { health } from './health.ts';
import { joins } from './joins.ts';
import { large } from './large.ts';
import { memory } from './memory.ts';
import { night } from './night/night.ts';
import { offers } from './offers.ts';
import { rawImage } from './raw-image.ts';
import { scan } from './scan.ts';
import { simulator } from './simulator.ts';
import { snapshots } from './snapshots/snapshots.ts';
import { storms } from './storms.ts';
import { tracker } from './tracker/tracker.ts';
import { transfer } from './transfer.ts';

const benches: Readonly<Record<string, Bench>> = {
  night,
  large,
  bittorrent,
  transfer,
  tracker,
  joins,
  health,
  ingest,
  rebuild,
  gateway,
  scan,
  'raw-image': rawImage,
  debian,
  storms,
  simulator,
  memory,
  offers,
  snapshots,
  chunks,
  compact,
  dedupe,
};

const DEFAULT_SIZE_BYTES = 2 ** 30;
const DEFAULT_RUNS = 5;

const usage = `Usage: npm run bench -- NAME… [options]

${Object.entries(benches)
  .map(([name, { about, parts = [] }]) =>
    [`  ${name.padEnd(10)} ${about}`, ...(parts.length > 0 ? [`${''.padEnd(13)}--only ${parts.join()}`] : [])].join(
      '\n',
    ),
  )
  .join('\n')}

Options:
  --size SIZE     image size (default 1GiB; offers: 8MiB; chunks: 64GiB; compact: 20GiB; large: 200GiB;
                  raw-image and dedupe: 256MiB);
                  for night, the size of the changed blocks (default 512MiB)
  --distinct SIZE for large, how much of the image does not repeat (default: all of it)
  --runs N        number of rounds, of which the median is reported (default 5)
  --dir DIR       directory for temporary files (default: the system's temporary directory)
  --only NAMES    run only these comma-separated parts of a benchmark
  --count N       number of images (default for offers and compact: 300; for snapshots: 3000),
                  or of hosts (default for simulator: 1000)
  --json FILE     write the results to this file
  --help          show this help`;

class UsageError extends Error {}

interface Arguments {
  readonly names: readonly string[];
  readonly sizeBytes: number | undefined;
  readonly distinctBytes: number | undefined;
  readonly runs: number | undefined;
  readonly dir: string;
  readonly only: readonly string[];
  readonly json: string | undefined;
  readonly count: number | undefined;
}

function parse(args: string[]): Arguments | 'help' {
  const { values, positionals: names } = parseArgs({
    args,
    allowPositionals: true,
    options: {
      size: { type: 'string' },
      distinct: { type: 'string' },
      runs: { type: 'string' },
      dir: { type: 'string', default: tmpdir() },
      only: { type: 'string', default: '' },
      json: { type: 'string' },
      count: { type: 'string' },
      help: { type: 'boolean', short: 'h' },
    },
  });
  const { size, distinct, dir, json } = values;
  if (values.help === true) return 'help';
  const known = Object.keys(benches).join(', ');
  if (names.length === 0) throw new UsageError(`Specify a benchmark: ${known}.`);
  for (const name of names)
    if (!Object.hasOwn(benches, name))
      throw new UsageError(`Unknown benchmark "${name}". Available benchmarks: ${known}.`);
  const sizeBytes = size === undefined ? undefined : parseSize('--size', size);
  const distinctBytes = distinct === undefined ? undefined : parseSize('--distinct', distinct);
  const runs = values.runs === undefined ? undefined : parseCount('--runs', values.runs);
  const count = values.count === undefined ? undefined : parseCount('--count', values.count);
  const only = values.only.split(',').filter((part) => part !== '');
  for (const name of names) {
    const { parts } = benches[name] as Bench;
    const unknown = parts && only.find((part) => !parts.includes(part));
    if (unknown !== undefined) {
      const known = parts?.length
        ? `Available parts: ${parts.join(', ')}.`
        : 'This benchmark is not divided into parts.';
      throw new UsageError(`${name} has no part "${unknown}". ${known}`);
    }
  }
  return { names, sizeBytes, distinctBytes, runs, dir, only, json, count };
}

function parseSize(flag: string, text: string): number {
  const bytes = Number(parseBytes(text));
  if (!(bytes >= 2 ** 22)) throw new UsageError(`${flag} must be at least 4MiB, not "${text}".`);
  return bytes;
}

function parseCount(flag: string, text: string): number {
  const count = Number(text);
  if (!Number.isInteger(count) || count < 1) throw new UsageError(`${flag} must be a positive integer, not "${text}".`);
  return count;
}

function commit(): string {
  const git = (...args: string[]): string =>
    execFileSync('git', ['-C', import.meta.dirname, ...args], { encoding: 'utf8' }).trim();
  try {
    return git('rev-parse', '--short', 'HEAD') + (git('status', '--porcelain', '-uno') === '' ? '' : '-dirty');
  } catch {
    return 'unknown'; // not a Git checkout
  }
}

async function main(): Promise<number> {
  const given = parse(process.argv.slice(2));
  if (given === 'help') {
    console.log(usage);
    return 0;
  }
  const stop = new AbortController();
  for (const signal of ['SIGINT', 'SIGTERM'] as const) process.once(signal, () => stop.abort(signal));
  await mkdir(given.dir, { recursive: true });
  const directory = await mkdtemp(join(given.dir, 'quarry-bench-'));
  const reports = [];
  let isGood = true;
  try {
    for (const name of given.names) {
      const bench = benches[name] as Bench;
      const { runs = bench.runs ?? DEFAULT_RUNS, sizeBytes = bench.sizeBytes ?? DEFAULT_SIZE_BYTES } = given;
      const notify = (line: string): void => console.error(`${name}: ${line}`);
      const report = await bench.run({
        ...given,
        sizeBytes,
        runs,
        directory,
        signal: stop.signal,
        notify,
      });
      const stats = { bench: name, commit: commit(), node: process.version, sizeBytes, runs, ...report.stats };
      console.log(`${name}\n\n${report.text}\n`);
      console.log(`${JSON.stringify(stats)}\n`);
      reports.push(stats);
      isGood &&= report.isGood ?? true;
    }
  } catch (error) {
    if (stop.signal.aborted) return 130;
    console.error(error instanceof Error ? error.message : error);
    return 1;
  } finally {
    await rm(directory, { recursive: true, force: true });
  }
  if (given.json !== undefined) {
    await writeFile(given.json, `${JSON.stringify(reports.length === 1 ? reports[0] : reports, undefined, 2)}\n`);
  }
  return isGood ? 0 : 1;
}

try {
  process.exitCode = await main();
} catch (error) {
  if (!(error instanceof UsageError) && !errorCode(error)?.startsWith('ERR_PARSE_ARGS')) throw error;
  console.error(`${(error as Error).message}\n\n${usage}`);
  process.exitCode = 2;
}
