import { open, rm } from 'node:fs/promises';
import { join } from 'node:path';
import { isDiskFault, makeDirectory, messageOf } from '@quarry/runtime';
import type { Clock } from '@quarry/runtime';
import { CacheError } from './errors.ts';
import { PRIVATE_DIRECTORY, PRIVATE_FILE } from './cache-directory.ts';

/** Monitors cache operations to detect when the disk fails or hangs, and when it recovers. */
export interface DiskWatch {
  /** Records any disk failure of an operation, without applying a timeout. */
  readonly observe: <T>(call: Promise<T>) => Promise<T>;
  /**
   * Like `observe`, but for short operations: rejects with CACHE_IO if the operation hangs. The operation keeps running
   * after the timeout, so it must not use a buffer or file that belongs to its caller.
   */
  readonly limit: <T>(call: Promise<T>) => Promise<T>;
  /** Describes the current disk fault. Undefined if the disk is healthy. */
  readonly fault: string | undefined;
  readonly isHanging: boolean;
  stop(): void;
}

interface DiskWatchDeps {
  readonly clock: Clock;
  /** Called when `fault` or `isHanging` may have changed. */
  readonly onChange: () => void;
  /** Called after each successful disk probe. If it rejects, the fault is not cleared. */
  readonly recover: () => Promise<void>;
}

/**
 * An operation's age is measured in timer ticks, so that a process that was suspended for a while does not mistake the
 * pause for a hung disk.
 */
const TICK_MS = 1000;
const TICKS_PER_TEST = 5;
/** Size of a full pack. */
const LARGE_FILE_BYTES = 2 ** 28;

export function createDiskWatch(
  { clock, onChange, recover }: DiskWatchDeps,
  { directory, hangMs }: { readonly directory: string; readonly hangMs: number },
): DiskWatch {
  const calls = new Set<{ ageMs: number; readonly giveUp: () => void }>();
  const hangText = `the disk has not responded for ${Math.round(hangMs / 1000)} s`;
  let failure: { readonly text: string; isRecent: boolean } | undefined;
  let ticks = 0;
  let isTesting = false;
  let isHanging = false;

  const note = (error: unknown): void => {
    failure = { text: messageOf(error), isRecent: true };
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
    // Keep reporting a fault for at least one probe interval, so that an operator can see it.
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

/**
 * Whether an error was caused by the disk or the cache directory, rather than by the caller or by another daemon
 * holding the lock.
 */
export function isCacheFault(error: unknown): boolean {
  return (
    error instanceof CacheError && (isDiskFault(error) || ['CACHE_UNUSABLE', 'CACHE_VERSION'].includes(error.code))
  );
}

/**
 * Probes the disk by writing a small file. After a failure it also syncs the file, and if the failure was a file size
 * limit, it writes at a large offset to test that limit.
 */
async function testDisk(directory: string, failure: string | undefined): Promise<void> {
  const path = join(directory, 'probe');
  await makeDirectory(directory, { mode: PRIVATE_DIRECTORY });
  await using file = await open(path, 'w', PRIVATE_FILE);
  await rm(path, { force: true });
  await file.write('probe', /file too large/i.test(failure ?? '') ? LARGE_FILE_BYTES - 'probe'.length : 0);
  if (failure !== undefined) await file.datasync();
}
