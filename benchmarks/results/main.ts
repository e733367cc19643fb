// Entry point of `npm run results`: runs the benchmarks quoted in the READMEs, and updates their tables after each
// part.
import { execFileSync, spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdtempDisposable, readFile, writeFile } from 'node:fs/promises';
import { availableParallelism, cpus, tmpdir, totalmem } from 'node:os';
import { join } from 'node:path';
import { parseArgs } from 'node:util';
import { messageOf } from '@quarry/runtime';
import { commandOf, partNames, parts } from './parts.ts';
import type { PartName } from './parts.ts';
import { valuesOf } from './results.ts';
import type { PartResult, Results, Setup } from './results.ts';
import { fillTables, pages } from './tables.ts';

const RESULTS_FILE = 'benchmarks/results/results.json';
/** Git pathspec for the files that can affect a benchmark result. */
const CODE = ['--', '.', ':!*.md', ':!*.test.ts', ':!vitest.config.ts', ':!docs', ':!benchmarks/results'];
const EXIT = { ok: 0, failed: 1, usage: 2, interrupted: 130 };

const usage = `Usage: npm run results -- [PART…] [--list] [--tables]

Runs the benchmarks quoted in ${pages.join(', ')}, and updates their tables and screenshots.
Runs all parts by default. Each result is saved immediately, so after an interruption, specify only the remaining parts.
A full run requires root, deploy/install-test-packages.sh, 60 GiB of disk space, and about four hours on an idle machine.

  --list     list the parts and their commands
  --tables   run nothing, and only regenerate the tables from ${RESULTS_FILE}`;

const git = (...args: readonly string[]): string => execFileSync('git', args, { encoding: 'utf8' }).trim();

/**
 * Identifies the current commit and machine.
 * @throws Error if the code has uncommitted changes
 */
function readSetup(): Setup {
  const changed = git('status', '--porcelain', '--untracked-files=no', ...CODE);
  if (changed !== '')
    throw new Error(`Each result records the commit that it was measured on. Commit these changes first:\n${changed}`);
  const model = cpus()[0]?.model.replaceAll(/\((R|TM)\)/g, '');
  return {
    commit: git('log', '-1', '--format=%h', '--abbrev=8', ...CODE),
    machine: `${availableParallelism()} cores (${model}) with ${Math.round(totalmem() / 2 ** 30)} GiB of memory`,
  };
}

/** Runs one part. If the signal aborts, waits for the command to clean up its processes and files. */
async function measure(name: PartName, { signal }: { readonly signal: AbortSignal }): Promise<PartResult> {
  const setup = readSetup();
  await using directory = await mkdtempDisposable(join(tmpdir(), 'quarry-results-'));
  const file = join(directory.path, 'result.json');
  const { script, args } = parts[name];
  const argv = [script, ...args.split(' ').filter(Boolean), '--json', file];
  signal.throwIfAborted();
  const child = spawn(process.execPath, ['tools/run.mjs', ...argv], { stdio: 'inherit' });
  const interrupt = (): void => void child.kill('SIGINT');
  signal.addEventListener('abort', interrupt);
  await once(child, 'exit');
  signal.removeEventListener('abort', interrupt);
  if (child.exitCode !== 0) throw new Error(`the command exited with ${child.exitCode ?? child.signalCode}`);
  return { command: commandOf(name), ...setup, values: valuesOf(JSON.parse(await readFile(file, 'utf8'))) };
}

/** Loads the saved results of the parts that still exist. */
async function load(): Promise<Results> {
  const saved = JSON.parse(await readFile(RESULTS_FILE, 'utf8')) as Results;
  return Object.fromEntries(Object.entries(saved).filter(([name]) => Object.hasOwn(parts, name)));
}

/** Saves the results and regenerates the tables. Writes nothing if a table is missing a value. */
async function save(results: Results): Promise<void> {
  const files = new Map([[RESULTS_FILE, `${JSON.stringify(results, undefined, 2)}\n`]]);
  for (const page of pages) files.set(page, fillTables(await readFile(page, 'utf8'), results));
  for (const [path, text] of files) await writeFile(path, text);
}

/**
 * Runs the parts and resolves to the exit code. A part that fails keeps its previous result, and does not stop the
 * others.
 */
async function measureAll(names: readonly PartName[]): Promise<number> {
  const stop = new AbortController();
  for (const signal of ['SIGINT', 'SIGTERM', 'SIGHUP'] as const) process.on(signal, () => stop.abort());
  const failures: string[] = [];
  for (const [index, name] of names.entries()) {
    console.log(`\nPart ${index + 1} of ${names.length}, ${name}: ${commandOf(name)}`);
    try {
      const result = await measure(name, stop);
      await save({ ...(await load()), [name]: result });
    } catch (error) {
      if (stop.signal.aborted) return EXIT.interrupted;
      failures.push(`Part ${name} failed: ${messageOf(error)}`);
    }
  }
  console.log(`\n${names.length - failures.length} parts measured, ${failures.length} failed`);
  for (const failure of failures) console.error(failure);
  return failures.length === 0 ? EXIT.ok : EXIT.failed;
}

function parsePartName(word: string): PartName {
  if (Object.hasOwn(parts, word)) return word as PartName;
  throw new Error(`Unknown part "${word}". Use --list to see the available parts.`);
}

async function main(): Promise<number> {
  const flag = { type: 'boolean' } as const;
  const options = { list: flag, tables: flag, help: { ...flag, short: 'h' } };
  const { values, positionals } = parseArgs({ options, allowPositionals: true });
  const named = positionals.map(parsePartName);
  if (values.help) console.log(usage);
  else if (values.list) console.log(partNames.map((name) => `${name.padEnd(22)}${commandOf(name)}`).join('\n'));
  else if (values.tables) await save(await load());
  else return await measureAll(named.length > 0 ? named : partNames);
  return EXIT.ok;
}

try {
  process.exitCode = await main();
} catch (error) {
  console.error(messageOf(error));
  process.exitCode = EXIT.usage;
}
