import { open, rm } from 'node:fs/promises';
import { join } from 'node:path';
import { isDiskFault, makeDirectory, messageOf } from '@quarry/runtime';
import type { Clock } from '@quarry/runtime';
import { CacheError } from './errors.ts';
import { PRIVATE_DIRECTORY, PRIVATE_FILE } from './cache-directory.ts';

/** Finds out from the calls of a cache whether its disk fails or hangs, and when it works again. */
export interface DiskWatch {
  /** Notes a failure of a call that may take any time. */
  readonly observe: <T>(call: Promise<T>) => Promise<T>;
  /**
   * Like `observe` for a short call, but rejects with CACHE_IO if the call hangs. The call then continues, so it must
   * not use a buffer or a file of its caller.
   */
  readonly limit: <T>(call: Promise<T>) => Promise<T>;
  /** Undefined if the disk works. */
  readonly fault: string | undefined;
  readonly isHanging: boolean;
  stop(): void;
}

interface DiskWatchDeps {
  readonly clock: Clock;
  /** Called when `fault` or `isHanging` may have changed. */
  readonly onChange: () => void;
  readonly onFailure?: ((error: unknown) => void) | undefined;
  /** Called after each successful test of the disk. The fault remains if it rejects. */
  readonly recover: () => Promise<void>;
}

/** The age of a call is counted in ticks, so that a process that was stopped for a while does not blame its disk. */
const TICK_MS = 1000;
const TICKS_PER_TEST = 5;
/** Size of a full pack. */
const LARGE_FILE_BYTES = 2 ** 28;

export function createDiskWatch(
  { clock, onChange, onFailure, recover }: DiskWatchDeps,
  { directory, hangMs }: { readonly directory: string; readonly hangMs: number },
): DiskWatch {
  const calls = new Set<{ ageMs: number; readonly giveUp: () => void }>();
  const hangText = `the disk has not answered for ${Math.round(hangMs / 1000)} s`;
  let failure: { readonly text: string; isRecent: boolean } | undefined;
  let ticks = 0;
  let isTesting = false;
  let isHanging = false;

  const note = (error: unknown): void => {
    failure = { text: messageOf(error), isRecent: true };
    onFailure?.(error);
    onChange();
  };
  const observe: DiskWatch['observe'] = (call) => {
    call.catch((error: unknown) => isCacheFault(error) && note(error));
    return call;
  };
  const time = <T>(call: Promise<T>, giveUp: () => void): Promise<T> => {
    const entry = { ageMs: 0, giveUp };
    calls.add(entry);
    return call.finally(() => calls.delete(entry));
  };
  const test = async (): Promise<void> => {
    const before = failure;
    const testing = testDisk(directory, before?.text);
    await time(testing, () => {});
    await recover();
    // A warning lasts for at least one interval, so that an operator can see it.
    if (failure?.isRecent) failure.isRecent = false;
    else if (failure === before) failure = undefined;
  };
  const tick = (): void => {
    cancelTick = clock.after(TICK_MS, tick);
    for (const call of calls) call.ageMs += TICK_MS;
    isHanging = calls.values().some(({ ageMs }) => ageMs >= hangMs);
    onChange();
    if (isHanging) for (const call of calls) if (call.ageMs > TICK_MS) call.giveUp();
    ticks += 1;
    if (ticks % TICKS_PER_TEST !== 0 || isTesting) return;
    isTesting = true;
    void test()
      .then(onChange, note)
      .finally(() => (isTesting = false));
  };
  let cancelTick = clock.after(TICK_MS, tick);

  return {
    observe,
    limit: (call) =>
      new Promise((resolve, reject) => {
        const giveUp = (): void => reject(new CacheError('CACHE_IO', hangText, { details: { directory } }));
        time(observe(call), giveUp).then(resolve, reject);
      }),
    get fault() {
      return isHanging ? hangText : failure?.text;
    },
    get isHanging() {
      return isHanging;
    },
    stop: () => cancelTick(),
  };
}

/** Whether an error comes from the disk or the directory, and not from the caller or from a second daemon. */
export function isCacheFault(error: unknown): boolean {
  return (
    error instanceof CacheError && (isDiskFault(error) || ['CACHE_UNUSABLE', 'CACHE_VERSION'].includes(error.code))
  );
}

/** Writes a small file. After a failure it also syncs the file, and tests the size of files if that was the reason. */
async function testDisk(directory: string, failure: string | undefined): Promise<void> {
  const path = join(directory, 'probe');
  await makeDirectory(directory, { mode: PRIVATE_DIRECTORY });
  await using file = await open(path, 'w', PRIVATE_FILE);
  await rm(path, { force: true });
  await file.write('probe', /file too large/i.test(failure ?? '') ? LARGE_FILE_BYTES - 'probe'.length : 0);
  if (failure !== undefined) await file.datasync();
}
