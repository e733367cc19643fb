import type { ImageRef } from '@quarry/content';
import { formatDuration } from '@quarry/runtime';
import type { ListedImage } from './watch-state.ts';

/** Detects files that are still being copied, and disks of running machines, from the times at which they change. */
export interface Settling {
  /**
   * Returns why the file should not be read yet, or undefined if it seems complete. Called once for each file of each
   * list.
   */
  reasonToWait(image: ListedImage, wallMs: number): string | undefined;
  /** Unix time at which the first waiting file may be complete. */
  readonly dueAtMs: number | undefined;
  beginList(): void;
  /** Called after a complete list. Forgets deleted files. */
  endList(refs: ReadonlySet<ImageRef>): void;
}

interface Sighting {
  readonly content: string | undefined;
  readonly changedAtMs: number;
  /** Start of the current writes. */
  readonly beganAtMs: number;
}

/** A changed file must be unchanged for this time before it is read. */
const QUIET_MS = 5_000;
/** Minimum age of a file, because a copy may pause shortly after its start. */
const NEW_FILE_MS = 20_000;
/** Maximum of the required time without changes. */
const MAX_QUIET_MS = 3_600_000;
/** After this time without changes, the next change starts a new copy. */
const END_OF_WRITES_MS = 6 * 3_600_000;
/** A file that changes for a longer time is probably the disk of a running machine. */
const LONG_COPY_MS = 3_600_000;

/**
 * The state is only in memory. After a restart each file must be unchanged for a short time, because most files are
 * complete.
 */
export function createSettling(): Settling {
  const sightings = new Map<ImageRef, Sighting>();
  let isFirstList = true;
  let dueAtMs: number | undefined;

  const see = ({ ref, content, writtenAtMs = 0 }: ListedImage, wallMs: number): Sighting => {
    const known = sightings.get(ref);
    if (known && known.content === content) return known;
    // The clock of this host or of the file server may be ahead.
    const changedAtMs = Math.min(writtenAtMs, wallMs);
    const isNewSpell = !known || changedAtMs - known.changedAtMs > END_OF_WRITES_MS;
    const firstMs = isFirstList ? Math.min(changedAtMs, wallMs - NEW_FILE_MS) : changedAtMs;
    const seen = { content, changedAtMs, beganAtMs: isNewSpell ? firstMs : known.beganAtMs };
    sightings.set(ref, seen);
    return seen;
  };

  return {
    reasonToWait(image, wallMs) {
      if (image.writtenAtMs === undefined) return undefined;
      const { changedAtMs, beganAtMs } = see(image, wallMs);
      const writingMs = changedAtMs - beganAtMs;
      // Slow copies may have longer pauses.
      const neededMs = Math.min(MAX_QUIET_MS, Math.max(QUIET_MS, writingMs / 4));
      const readyAtMs = Math.max(changedAtMs + neededMs, beganAtMs + NEW_FILE_MS);
      if (wallMs >= readyAtMs) return undefined;
      dueAtMs = Math.min(dueAtMs ?? Infinity, readyAtMs);
      const until = `Quarry reads it when it has not changed for ${formatDuration(neededMs)}`;
      return writingMs < LONG_COPY_MS
        ? `another program still writes to it. ${until}`
        : `another program has written to it for ${formatDuration(writingMs)}. ${until}. Remove it if it is the disk of a running machine`;
    },
    get dueAtMs() {
      return dueAtMs;
    },
    beginList() {
      dueAtMs = undefined;
    },
    endList(refs) {
      isFirstList = false;
      for (const ref of sightings.keys()) if (!refs.has(ref)) sightings.delete(ref);
    },
  };
}
