import { mkdtemp, readdir, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { createTestNetwork, harnessPrefix, stalePrefixes, whyNoTestNetwork, type TestNetwork } from '@quarry/rig';
import { createLifecycle, messageOf } from '@quarry/runtime';
import type { Clock, Lifecycle } from '@quarry/runtime';
import type { ProgressLine, Storm } from '@quarry/scenario';
import { checkMachine } from './check-machine.ts';
import { withFiles } from './workload.ts';
import { makeSourceImages } from './source-images.ts';
import type { SourceImages, LoadTestMode } from './source-images.ts';
import { LoadTestError } from './load-test-error.ts';

/** The environment of a load test: its images, network and working directory. */
export interface Site extends LoadTestMode {
  /** The scenario, with each image's chunks updated to match its generated file. */
  readonly storm: Storm;
  readonly images: SourceImages;
  readonly network: TestNetwork;
  /** The working directory. Its path is kept short to stay within the length limit for Unix socket paths. */
  readonly directory: string;
  readonly clock: Clock;
  /** Stops everything that was started on the site. */
  readonly lifecycle: Lifecycle;
  readonly signal: AbortSignal;
  /** Prints a status line. */
  readonly note: (text: string) => void;
  /** Replaces the progress line. The latest text is also printed as a status line every 20 s. */
  readonly progress: (text: string) => void;
}

const PROGRESS_MS = 20_000;

/**
 * Sets up the site for a scenario, calls `run` with it, and tears it down afterwards.
 * @throws LoadTestError
 */
export async function onSite<T>(
  storm: Storm,
  deps: LoadTestMode & { readonly clock: Clock; readonly line: ProgressLine; readonly signal: AbortSignal },
  run: (site: Site) => Promise<T>,
): Promise<T> {
  const { clock, line, signal, until, isCompressed } = deps;
  const why = whyNoTestNetwork();
  if (why !== undefined) throw new LoadTestError('STORM_IMPOSSIBLE_HERE', why);
  const startedMs = clock.now();
  let latest: string | undefined;
  const note = (text: string): void => {
    latest = undefined;
    line.note(`${((clock.now() - startedMs) / 1000).toFixed(1).padStart(7)} s  ${text}`);
  };
  const progress = (text: string): void => {
    latest = text;
    line.draw(text);
  };
  const lifecycle = createLifecycle();
  const directory = await workDirectory(note);
  lifecycle.onClose('the working directory', () => rm(directory, { recursive: true, force: true, maxRetries: 3 }));
  const noteProgress = (): void => {
    const text = latest;
    if (text !== undefined) note(text);
    latest = text;
    cancelNote = clock.after(PROGRESS_MS, noteProgress);
  };
  let cancelNote = clock.after(PROGRESS_MS, noteProgress);
  lifecycle.onClose('the progress timer', () => cancelNote());
  try {
    const mode = { until, isCompressed };
    await checkMachine(storm, mode, directory);
    note(`creating ${storm.images.length} images and a network of ${storm.hosts.length} hosts`);
    const onCreated = (count: number): void => progress(`created ${count} of ${storm.images.length} images`);
    const options = { ...mode, directory: join(directory, 'images'), seed: storm.seed, signal, onCreated };
    const images = await makeSourceImages(storm, options);
    const network = await createTestNetwork({ clock, lifecycle, note }, { storm, signal });
    const tools = { directory, clock, lifecycle, signal, note, progress };
    return await run({ ...mode, ...tools, storm: withFiles(storm, images.files), images, network });
  } finally {
    line.end();
    await cleanUp(lifecycle, note);
  }
}

/**
 * Closes the lifecycle and prints failures instead of throwing, so that a process that cannot be killed does not
 * discard the results.
 */
export async function cleanUp(lifecycle: Lifecycle, note: (text: string) => void): Promise<void> {
  await lifecycle.close().catch(({ errors }: AggregateError) => {
    for (const { message, cause } of errors as Error[]) note(`${message}: ${messageOf(cause)}`);
  });
}

/** A Unix socket path is limited to 107 bytes, and the harness needs about 60 of them. */
const MAX_DIRECTORY_BYTES = 42;

/** Creates a working directory whose name identifies this harness, and removes the directories of killed harnesses. */
async function workDirectory(note: (text: string) => void): Promise<string> {
  const name = await harnessPrefix();
  const parent = Buffer.byteLength(join(tmpdir(), `${name}XXXXXX`)) <= MAX_DIRECTORY_BYTES ? tmpdir() : '/tmp';
  const entries = await readdir(parent);
  const stale = await stalePrefixes(entries);
  for (const entry of entries.filter((each) => stale.some((prefix) => each.startsWith(prefix))))
    await rm(join(parent, entry), { recursive: true, force: true }).catch((error: Error) =>
      note(`could not clean up after a killed load test: ${error.message}`),
    );
  return await mkdtemp(join(parent, name));
}
