import type { ImageRef } from '@quarry/content';
import { formatDuration } from '@quarry/runtime';
import type { ListedImage } from './watch-state.ts';

/** Uses modification times to detect files that are still being copied or are the disks of running VMs. */
export interface Settling {
  /**
   * Returns why the file should not be read yet, or undefined if it appears to be complete. Called once per file in
   * each listing.
   */
  reasonToWait(image: ListedImage, wallMs: number): string | undefined;
  /** The earliest Unix time at which one of the waiting files can be considered complete. */
  readonly dueAtMs: number | undefined;
  beginList(): void;
  /** Called after a full listing, to discard the state of deleted files. */
  endList(refs: ReadonlySet<ImageRef>): void;
}

interface Observation {
  readonly content: string | undefined;
  readonly changedAtMs: number;
  /** When the current series of writes started. */
  readonly startedAtMs: number;
}

/** Minimum time that a modified file must remain unchanged before it is read. */
const QUIET_MS = 5_000;
/** Minimum age of a file before it is read, because a file copy can pause shortly after it starts. */
const NEW_FILE_MS = 20_000;
/** Upper limit on the time that a file must remain unchanged. */
const MAX_QUIET_MS = 3_600_000;
/** A modification after this much idle time is treated as the start of a new file copy. */
const END_OF_WRITES_MS = 6 * 3_600_000;
/** A file that keeps changing for longer than this is probably the disk of a running VM. */
const LONG_COPY_MS = 3_600_000;

/**
 * The state is not persisted. Files in the first listing after a restart are exempt from `NEW_FILE_MS`, because most of
 * them are already complete.
 */
export function createSettling(): Settling {
  const observations = new Map<ImageRef, Observation>();
  let isFirstList = true;
  let dueAtMs: number | undefined;

  const see = ({ ref, content, writtenAtMs = 0 }: ListedImage, wallMs: number): Observation => {
    const known = observations.get(ref);
    if (known && known.content === content) return known;
    // The modification time can be in the future if the clocks of this host and the file server differ.
    const changedAtMs = Math.min(writtenAtMs, wallMs);
    const isNewWrite = !known || changedAtMs - known.changedAtMs > END_OF_WRITES_MS;
    const firstMs = isFirstList ? Math.min(changedAtMs, wallMs - NEW_FILE_MS) : changedAtMs;
    const seen = { content, changedAtMs, startedAtMs: isNewWrite ? firstMs : known.startedAtMs };
    observations.set(ref, seen);
    return seen;
  };

  return {
    reasonToWait(image, wallMs) {
      if (image.writtenAtMs === undefined) return undefined;
      const { changedAtMs, startedAtMs } = see(image, wallMs);
      const writingMs = changedAtMs - startedAtMs;
      // A slow copy can pause for longer, so the required idle time grows with the time spent writing.
      const neededMs = Math.min(MAX_QUIET_MS, Math.max(QUIET_MS, writingMs / 4));
      const readyAtMs = Math.max(changedAtMs + neededMs, startedAtMs + NEW_FILE_MS);
      if (wallMs >= readyAtMs) return undefined;
      dueAtMs = Math.min(dueAtMs ?? Infinity, readyAtMs);
      const until = `Quarry will read it once it has been unchanged for ${formatDuration(neededMs)}`;
      return writingMs < LONG_COPY_MS
        ? `another program is still writing to the file. ${until}`
        : `another program has been writing to the file for ${formatDuration(writingMs)}. ${until}. Remove it if it is the disk of a running VM`;
    },
    get dueAtMs() {
      return dueAtMs;
    },
    beginList() {
      dueAtMs = undefined;
    },
    endList(refs) {
      isFirstList = false;
      for (const ref of observations.keys()) if (!refs.has(ref)) observations.delete(ref);
    },
  };
}
