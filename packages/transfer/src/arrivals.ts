import type { ChunkSet, PackId } from '@quarry/content';
import { abortable } from '@quarry/runtime';
import type { Abortable, Clock } from '@quarry/runtime';
import type { ArrivingFile } from './thread-protocol.ts';

/** A segment that this host is currently receiving. */
export interface Arrival {
  /** The incoming chunks, as a set over the entire pack. */
  readonly chunks: ChunkSet;
  /** Set while a thread holds the write target. Undefined while the stream is connecting or committing. */
  relayed: RelayedFile | undefined;
}

/**
 * The file of an incoming segment, from which responses to other hosts can read. It stays open until all of those
 * responses have released it.
 */
export interface RelayedFile {
  readonly file: ArrivingFile;
  /**
   * One callback per grant that uses the file. It revokes the grant and resolves once the grant's thread has stopped
   * reading.
   */
  readonly recalls: Set<() => Promise<void>>;
}

/** Lets requests from other hosts wait for this host's incoming streams. */
export interface Arrivals {
  /** Keyed by `segmentKey`. */
  readonly streams: Map<string, Arrival>;
  /** Signals that a pack's streams or cached chunks have changed. */
  notify(pack: PackId): void;
  /** Resolves at the next `notify` for the pack, or after `timeoutMs`. */
  changed(pack: PackId, timeoutMs: number, options: Abortable): Promise<void>;
}

export function createArrivals(clock: Clock): Arrivals {
  const waiters = new Map<PackId, Set<() => void>>();
  return {
    streams: new Map(),
    notify(pack) {
      for (const wake of waiters.get(pack) ?? []) wake();
    },
    changed: (pack, timeoutMs, { signal }) =>
      abortable(signal, (resolve) => {
        const ofPack = waiters.get(pack) ?? new Set();
        const remove = (): void => {
          cancelTimer();
          if (ofPack.delete(wake) && ofPack.size === 0) waiters.delete(pack);
        };
        const wake = (): void => {
          remove();
          resolve();
        };
        const cancelTimer = clock.after(timeoutMs, wake);
        waiters.set(pack, ofPack.add(wake));
        return remove;
      }),
  };
}
