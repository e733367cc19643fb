// Runs tests and prints the totals. `npm test` runs the fast tests and `npm run test:all` runs all of them. Additional
// arguments are passed to vitest, and a filter selects from all tests: `npm test -- packages/cache`, `npm test -- -t
// 'torn write'`.
import { join } from 'node:path';
import { parseCLI, startVitest, type Reporter, type Vitest } from 'vitest/node';
import { printCoverage } from './coverage.ts';

const QUICK_PROJECTS = ['unit', 'essentials'];
/** Fraction of the test files that complete between two progress lines. */
const PROGRESS_STEP = 0.1;
const COSTLIEST_FILES = 25;

interface Tally {
  readonly passed: number;
  readonly failed: number;
  /** Number of skipped suites per missing prerequisite. */
  readonly missing: ReadonlyMap<string, number>;
  readonly skippedForOtherReasons: readonly string[];
}

function tally(vitest: Vitest): Tally {
  let passed = 0;
  // Errors outside tests also count as failures: import errors, failed hooks, leaks and unhandled rejections.
  let failed = vitest.state.getUnhandledErrors().length;
  const missing = new Map<string, number>();
  const skippedForOtherReasons: string[] = [];
  const pattern = vitest.config.testNamePattern;
  for (const module of vitest.state.getTestModules()) {
    const failedSuites = [module, ...module.children.allSuites()].filter((suite) => suite.errors().length > 0).length;
    failed += failedSuites;
    for (const test of module.children.allTests()) {
      const { state } = test.result();
      if (state === 'passed') passed += 1;
      else if (state === 'failed') failed += 1;
      else if (failedSuites > 0)
        continue; // the suite's error explains why this test did not run
      else if (test.name.startsWith('needs ')) {
        for (const need of test.name.slice('needs '.length).split(', '))
          missing.set(need, (missing.get(need) ?? 0) + 1);
      } else if (pattern === undefined || pattern.test(test.fullName.replaceAll(' > ', ' '))) {
        skippedForOtherReasons.push(`${module.relativeModuleId} > ${test.fullName}`);
      }
    }
  }
  return { passed, failed, missing, skippedForOtherReasons };
}

/** Creates a reporter that names failed tests at once, and prints the number of completed files at every 10%. */
function createProgress(): Reporter {
  let files = 0;
  let done = 0;
  let failed = 0;
  return {
    onTestRunStart(specifications) {
      files = specifications.length;
      console.log(`Running ${files} test files ...`);
    },
    onTestCaseResult(test) {
      const [error] = test.result().errors ?? [];
      if (error)
        console.log(`  failed: ${test.module.relativeModuleId} > ${test.name}: ${error.message.slice(0, 500)}`);
    },
    onTestModuleEnd(module) {
      const step = (count: number): number => Math.floor(count / files / PROGRESS_STEP);
      done += 1;
      if (module.state() === 'failed') failed += 1;
      if (files > 1 / PROGRESS_STEP && step(done) > step(done - 1) && done < files)
        console.log(`  ${done} of ${files} files${failed > 0 ? `, ${failed} with failures` : ''}`);
    },
  };
}

/** Lists the files that took the most CPU time, which is what limits the speed of a full run. */
function printCostliest(vitest: Vitest): void {
  const files = vitest.state.getTestModules().map((module) => ({
    name: module.relativeModuleId,
    cpu: module.meta().cpuSeconds ?? 0,
    wall: module.diagnostic().duration / 1000,
  }));
  const column = (seconds: number): string => seconds.toFixed(1).padStart(7);
  console.log('\n  CPU s  wall s');
  const shown = files
    .toSorted((a, b) => b.cpu - a.cpu)
    .slice(0, Number(process.env.QUARRY_COSTLIEST ?? COSTLIEST_FILES));
  for (const { name, cpu, wall } of shown) console.log(`${column(cpu)} ${column(wall)}  ${name}`);
  const total = (key: 'cpu' | 'wall'): string => column(files.reduce((sum, file) => sum + file[key], 0));
  console.log(`${total('cpu')} ${total('wall')}  all ${files.length} files`);
}

const args = process.argv.slice(2);
const isAll = args.includes('--all');
const { filter, options } = parseCLI(['vitest', 'run', ...args.filter((arg) => arg !== '--all')]);
const isChosen = filter.length > 0 || options.project !== undefined || options.testNamePattern !== undefined;
// In a fast run outside CI, expensive property tests use fewer cases. See test/setup/property-runs.ts.
if (!isAll && !isChosen && !process.env.CI) process.env.QUARRY_QUICK_TESTS = '1';
if (options.coverage?.enabled) {
  // For coverage, daemons must run from source instead of the bundle. A compile cache would make it imprecise.
  process.env.QUARRY_TEST_DAEMON = join(import.meta.dirname, '../packages/daemon/src/main.ts');
  process.env.NODE_OPTIONS = `${process.env.NODE_OPTIONS ?? ''} --conditions=source`;
} else {
  // Hundreds of processes and threads load the same sources, so the compile cache halves their startup CPU time.
  process.env.NODE_COMPILE_CACHE ??= join(import.meta.dirname, '../node_modules/.cache/compile');
}
const vitest = await startVitest(filter, {
  ...(isAll || isChosen ? {} : { project: QUICK_PROJECTS }),
  reporters: ['minimal', createProgress()],
  ...options,
});
const { passed, failed, missing, skippedForOtherReasons } = tally(vitest);
if (options.coverage?.enabled && passed + failed > 0) printCoverage();
if (isAll || isChosen) printCostliest(vitest);

let exitCode = failed > 0 || process.exitCode ? 1 : 0;
if (missing.size > 0) {
  console.log('\nSkipped because of missing prerequisites (deploy/install-test-packages.sh installs the packages):');
  for (const [need, suites] of missing) console.log(`  ${need}: ${suites} ${suites === 1 ? 'suite' : 'suites'}`);
}
if (skippedForOtherReasons.length > 0) console.log(`\nSkipped:\n  ${skippedForOtherReasons.join('\n  ')}`);
if (missing.size + skippedForOtherReasons.length > 0 && process.env.QUARRY_FORBID_SKIPS) {
  console.log('\nCI must run every test. Install the missing prerequisites, and do not skip tests.');
  exitCode = 1;
}
if (passed + failed === 0) {
  console.log('\nNo tests were run.');
  exitCode = 1;
}
// Exit only after the output has been flushed, because stdout may be a slow pipe.
process.stdout.write(`\n${passed} passed, ${failed} failed\n`, () => process.exit(exitCode));
