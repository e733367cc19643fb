// Runs tests and ends with their count. `npm test` runs the quick ones, `npm run test:all` all of them. Further
// arguments go to vitest, and a filter looks at all tests: `npm test -- packages/cache`, `npm test -- -t 'torn write'`.
import { join } from 'node:path';
import { parseCLI, startVitest, type Reporter, type Vitest } from 'vitest/node';
import { printCoverage } from './coverage.ts';

const QUICK_PROJECTS = ['unit', 'essentials'];
/** Part of all files between two lines of progress. */
const PROGRESS_STEP = 0.1;

interface Tally {
  readonly passed: number;
  readonly failed: number;
  /** Number of skipped suites by what this machine lacks. */
  readonly missing: ReadonlyMap<string, number>;
  readonly skippedForOtherReasons: readonly string[];
}

function tally(vitest: Vitest): Tally {
  let passed = 0;
  // Errors outside of tests count as failures: a file that does not load, a hook, a leak, an unhandled rejection.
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
        continue; // the error of the suite says why its tests did not run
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

/** Prints how many files are done, ten times a run. */
function createProgress(): Reporter {
  let files = 0;
  let done = 0;
  let failed = 0;
  return {
    onTestRunStart(specifications) {
      files = specifications.length;
      console.log(`Running ${files} test files ...`);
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

const words = process.argv.slice(2);
const isAll = words.includes('--all');
const { filter, options } = parseCLI(['vitest', 'run', ...words.filter((word) => word !== '--all')]);
const isChosen = filter.length > 0 || options.project !== undefined || options.testNamePattern !== undefined;
// Costly property tests run fewer cases: test/setup/property-runs.ts.
if (!isAll && !isChosen) process.env.QUARRY_QUICK_TESTS = '1';
if (options.coverage?.enabled) {
  // Coverage needs daemons that run the sources instead of the bundle. A compile cache would make it imprecise.
  process.env.QUARRY_TEST_DAEMON = join(import.meta.dirname, '../packages/daemon/src/main.ts');
  process.env.NODE_OPTIONS = `${process.env.NODE_OPTIONS ?? ''} --conditions=source`;
} else {
  // Hundreds of processes and threads load the same sources: with this cache they start in half the CPU time.
  process.env.NODE_COMPILE_CACHE ??= join(import.meta.dirname, '../node_modules/.cache/compile');
}
const vitest = await startVitest(filter, {
  ...(isAll || isChosen ? {} : { project: QUICK_PROJECTS }),
  reporters: ['minimal', createProgress()],
  ...options,
});
const { passed, failed, missing, skippedForOtherReasons } = tally(vitest);
if (options.coverage?.enabled && passed + failed > 0) printCoverage();

let exitCode = failed > 0 || process.exitCode ? 1 : 0;
if (missing.size > 0) {
  console.log('\nNot run, because this machine lacks (deploy/install-test-packages.sh installs the packages):');
  for (const [need, suites] of missing) console.log(`  ${need}: ${suites} ${suites === 1 ? 'suite' : 'suites'}`);
}
if (skippedForOtherReasons.length > 0) console.log(`\nSkipped:\n  ${skippedForOtherReasons.join('\n  ')}`);
if (missing.size > 0 && isAll && process.env.CI) {
  console.log('\nCI must run all of them: install there what is missing.');
  exitCode = 1;
}
if (passed + failed === 0) {
  console.log('\nNo test ran.');
  exitCode = 1;
}
// Exit only after the output is written: a pipe may be slow.
process.stdout.write(`\n${passed} passed, ${failed} failed\n`, () => process.exit(exitCode));
