import { availableParallelism } from 'node:os';
import { defineConfig } from 'vitest/config';

// The packages export their sources under this condition: tests run without a build.
const conditions = ['source', 'node', 'import', 'module', 'default'];

const common = {
  // Files share one process for each worker: loading the product anew for each file would take a quarter of the time.
  isolate: false,
  setupFiles: ['test/setup/leaked-handles.ts', 'test/setup/property-seed.ts'],
  // The condition is for modules that are loaded outside of vite, such as worker threads.
  // Both cores run tests: threads that collect garbage would take a tenth more CPU time.
  execArgv: ['--conditions=source', '--single-threaded-gc'],
  // Tests wait for sockets, timers and processes much of the time. One more worker keeps the cores busy.
  maxWorkers: availableParallelism() + 1,
  // Generous, since a busy machine must not fail a test. A test that waits for ever still ends.
  testTimeout: 120_000,
  hookTimeout: 120_000,
  expect: { poll: { timeout: 60_000 } },
};

/** Tests that start processes use the bundle, as compute hosts do. */
const withProcesses = {
  ...common,
  globalSetup: ['test/setup/daemon-bundle.ts'],
  testTimeout: 300_000,
  hookTimeout: 300_000,
};

/** One download, one crash and one attack with real daemons: the part of the integration tests that `npm test` runs. */
const essentials = ['test/integration/essentials.test.ts'];
/** Integration tests inside packages: those with real network namespaces, or with large clusters. */
const clusters = ['packages/download/test/images/large.test.ts', 'packages/storm/test/network/namespaces.test.ts'];

/** Unit tests that `npm test` has no time for: those of the laboratory, and those with many processes or large files. */
const slow = [
  'packages/{scenario,simulator,storm}/test/**/*.test.ts',
  'packages/seeder/test/{signing/false-offers,signing/sign-image,raw-images/fair-raw-images,raw-images/hostile-qemu-img}.test.ts',
  'packages/seeder/test/raw-images/raw-image-maker.test.ts',
  'packages/tracker/test/{priorities/urgent-reads,scheduler/storms,settings/settings}.test.ts',
  'packages/cache/test/{agreement,crash,damage,disk-full,optional-pack-cache,cache-directory}.test.ts',
  'packages/network/test/{buffer-limits,join-exchange,stop-node,streams}.test.ts',
  'packages/nova/test/{base-writer,killed-writer,place-disk,writer}.test.ts',
  'packages/gateway/test/{framing,upload/upload-permits}.test.ts',
  'packages/origin/test/{glance-list,origin-laws}.test.ts',
  'packages/image/test/{image-hasher,sparse-source}.test.ts',
  'packages/content/test/manifest-builder.test.ts',
  'packages/download/test/images/storms.test.ts',
  'packages/runtime/test/{read-over-http,thread-pool}.test.ts',
  'packages/pins/test/shelved.test.ts',
  'test/{changing-cloud,dedup/*,threaded-ingest,transfer-threads}.test.ts',
  'packages/daemon/test/{cli/log,program/read-only,damaged-state,newer-data}.test.ts',
  'packages/daemon/test/{program/process-exit,features/nova/whole-base-file}.test.ts',
  'packages/dedup/test/{compact/compact-files,scan/scan-images}.test.ts',
];

/** `npm test` runs the projects `unit` and `essentials`; `npm run test:all` runs all of them. */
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
    exclude: essentials,
    globalSetup: [...withProcesses.globalSetup, 'test/setup/shared-keystone.ts'],
    sequence: { groupOrder: 1 },
  },
];

export default defineConfig({
  test: {
    coverage: {
      // Sources that no test loads count too. The packages of the laboratory are not shipped.
      include: ['packages/*/src/**/*.{ts,tsx}'],
      exclude: ['packages/{scenario,simulator,storm}/**', '**/*.d.ts'],
      autoAttachSubprocess: true,
      reporter: ['html', 'lcovonly', 'json-summary'],
      reportOnFailure: true,
    },
    projects: projects.map((test) => ({
      resolve: { conditions },
      ssr: { resolve: { conditions, externalConditions: conditions } },
      test,
    })),
  },
});
