import { availableParallelism } from 'node:os';
import { defineConfig } from 'vitest/config';
import { BaseSequencer, type TestSpecification } from 'vitest/node';

// The packages export their TypeScript sources under the `source` condition, so tests need no build step.
const conditions = ['source', 'node', 'import', 'module', 'default'];

const common = {
  // Test files share one process per worker. Reloading the product code for each file would take a quarter of the run
  // time.
  isolate: false,
  setupFiles: ['test/setup/cpu-time.ts', 'test/setup/leaked-handles.ts', 'test/setup/property-seed.ts'],
  // The `source` condition is needed for modules that are loaded outside Vite, such as worker threads. Garbage
  // collection is single-threaded because tests already occupy both cores, and GC threads would add 10% CPU time.
  execArgv: ['--conditions=source', '--single-threaded-gc'],
  // Tests spend much of their time waiting for sockets, timers and processes, so an extra worker keeps the cores busy.
  maxWorkers: availableParallelism() + 1,
  // The timeouts are generous so that tests do not fail on a busy machine, but they still stop a test that hangs.
  testTimeout: 600_000,
  hookTimeout: 600_000,
  expect: { poll: { timeout: 120_000 } },
};

/** Options for tests that spawn processes. These tests run the bundle, as compute hosts do. */
const withProcesses = {
  ...common,
  globalSetup: ['test/setup/daemon-bundle.ts'],
};

/** The integration tests that `npm test` runs: one download, one crash and one attack, all with real daemons. */
const essentials = ['test/integration/essentials.test.ts'];
/** Integration tests that live inside packages, and use real network namespaces or large clusters. */
const clusters = [
  'packages/download/test/images/large.test.ts',
  'packages/rig/test/network/{namespaces,test-network}.test.ts',
];

/**
 * Unit tests that are too slow for `npm test`: the tests of the simulation and load test tools, and tests that use many
 * processes or large files.
 */
const slow = [
  'packages/{rig,scenario,simulator,storm}/test/**/*.test.ts',
  'packages/seeder/test/{signing/forged-offers,signing/sign-image,raw-images/fair-raw-images,raw-images/hostile-qemu-img}.test.ts',
  'packages/seeder/test/raw-images/raw-image-builder.test.ts',
  'packages/tracker/test/{priorities/urgent-reads,scheduler/storms,settings/settings}.test.ts',
  'packages/cache/test/{agreement,crash,damage,disk-full,optional-pack-cache,cache-directory}.test.ts',
  'packages/network/test/{buffer-limits,join-exchange,stop-node,streams}.test.ts',
  'packages/nova/test/killed-writer.test.ts',
  'packages/gateway/test/{framing,upload/upload-permits}.test.ts',
  'packages/origin/test/{glance-list,origin-conformance}.test.ts',
  'packages/image/test/{image-hasher,sparse-source}.test.ts',
  'packages/content/test/manifest-builder.test.ts',
  'packages/download/test/images/storms.test.ts',
  'packages/runtime/test/{read-over-http,thread-pool}.test.ts',
  'packages/pins/test/shelved.test.ts',
  'test/check-scripts.test.ts',
  'test/{changing-cloud,dedup/*,threaded-ingest,transfer-threads}.test.ts',
  'packages/daemon/test/{cli/log,program/read-only,damaged-state,newer-data}.test.ts',
  'packages/daemon/test/program/process-exit.test.ts',
  'packages/dedup/test/{compact/compact-files,scan/scan-images}.test.ts',
];

/** The only test that `.ci/run` omits. Run it before a release. */
const month = ['test/integration/month.test.ts'];

/** `npm test` runs the `unit` and `essentials` projects. `npm run test:all` runs all projects. */
const projects = [
  {
    ...common,
    name: 'unit',
    include: ['packages/*/test/**/*.test.ts', 'test/*.test.ts'],
    exclude: [...clusters, ...slow],
  },
  { ...common, name: 'slow', include: slow, exclude: clusters },
  { ...withProcesses, name: 'essentials', include: essentials },
  {
    ...withProcesses,
    name: 'integration',
    include: ['test/integration/**/*.test.ts', ...clusters],
    exclude: [...essentials, ...month],
  },
  { ...withProcesses, name: 'month', include: month, sequence: { groupOrder: 1 } },
];

/** The files that take minutes. They start first, so that none of them runs alone at the end. */
const LONGEST = /integration\/(.*oracle|benchmarks|faults|npm-install|packages|private-base|stores|storm-|unshelve\.)/;

class LongestFirst extends BaseSequencer {
  override async sort(files: TestSpecification[]): Promise<TestSpecification[]> {
    const rankOf = ({ moduleId }: TestSpecification): number => (LONGEST.test(moduleId) ? 0 : 1);
    return (await super.sort(files)).toSorted((a, b) => rankOf(a) - rankOf(b));
  }
}

export default defineConfig({
  test: {
    sequence: { sequencer: LongestFirst },
    coverage: {
      // Include sources that no test loads. Exclude the simulation and load test tools, which are not shipped.
      include: ['packages/*/src/**/*.{ts,tsx}'],
      exclude: ['packages/{rig,scenario,simulator,storm}/**', '**/*.d.ts'],
      autoAttachSubprocess: true,
      reporter: ['html', 'lcovonly', 'json-summary'],
      reportOnFailure: true,
    },
    projects: projects.map((test) => ({
      resolve: { conditions },
      ssr: { resolve: { conditions, externalConditions: conditions } },
      // Global setup files run in this environment.
      environments: { __vitest__: { resolve: { conditions } } },
      test,
    })),
  },
});
