import type { ChunkSet, PackId } from '@quarry/content';
import { abortable } from '@quarry/runtime';
import type { Abortable, Clock } from '@quarry/runtime';
import type { ArrivingFile } from './thread-protocol.ts';

/** A segment that this host receives now. */
export interface Arrival {
  /** A set of the whole pack. */
  readonly chunks: ChunkSet;
  /** Set while a thread has the target. Undefined while the stream connects or commits. */
  relayed: RelayedFile | undefined;
}

/** Lets answers read the file of an arriving segment. The file stays open until each of them has returned it. */
export interface RelayedFile {
  readonly file: ArrivingFile;
  /** One for each grant with the file. It recalls the grant, and resolves when its thread no longer reads the file. */
  readonly recalls: Set<() => Promise<void>>;
}

/** Lets requests of other hosts wait for the streams of this host. */
export interface Arrivals {
  /** By `segmentKey`. */
  readonly streams: Map<string, Arrival>;
  /** Reports that the streams or the present chunks of a pack have changed. */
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
