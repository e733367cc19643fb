/**
 * With `origin.inPlace`, the view of a raw or uncompressed image has its chunks in the origin's file, which can be
 * deleted at any time. A lazy file needs them longer, so they are copied when a host first asks to keep the view.
 */
import { countChunks, limits } from '@quarry/content';
import type { PackId, PackStore } from '@quarry/content';
import { isTimeout, unlessAborted, within } from '@quarry/runtime';
import type { Clock, Lifecycle, Logger } from '@quarry/runtime';

export interface ForeignPacksDeps {
  readonly store: PackStore;
  /** Bytes that the store can take without evicting anything. */
  readonly freeBytes: () => Promise<number>;
  readonly clock: Clock;
  readonly logger: Logger;
}

/** Shorter than the timeout of a `keep-view` request. A host that gets no answer writes a whole base file. */
const WAIT_MS = 3000;

/**
 * Returns a function that copies those of the packs that are in foreign files, if all of them fit into the store. It
 * resolves when the copy has ended, or after three seconds. The copy goes on then, for later hosts. Never rejects.
 */
export function openForeignPacks(
  { store, freeBytes, clock, logger }: ForeignPacksDeps,
  lifecycle: Lifecycle,
): (packs: readonly PackId[]) => Promise<void> {
  const { signal } = lifecycle;
  /** The packs that wait or are being copied, and the end of the copy that they belong to. */
  const copying = new Map<PackId, Promise<void>>();
  lifecycle.onClose('copies of guest views', async () => void (await Promise.all(copying.values())));

  const bytesOf = (pack: PackId): number => {
    const present = store.isInForeignFile?.(pack) ? store.present(pack) : undefined;
    return present ? countChunks(present) * limits.fixedChunkBytes : 0;
  };
  const copy = async (packs: readonly PackId[]): Promise<void> => {
    try {
      const roomBytes = await freeBytes();
      const neededBytes = copying.keys().reduce((sum, pack) => sum + bytesOf(pack), 0);
      if (neededBytes > roomBytes) throw new Error('the store has no room. Raise store.maxBytes, or free disk space');
      for (const pack of packs) await store.copyFromForeignFile?.(pack, { signal });
    } catch (error) {
      if (!signal.aborted) logger.warn('cannot copy a guest view, so hosts get no lazy file of it', { error });
    }
  };

  return async (packs) => {
    const due = packs.filter((pack) => store.isInForeignFile?.(pack) && !copying.has(pack));
    if (due.length > 0) {
      const copied = copy(due).finally(() => {
        for (const pack of due) copying.delete(pack);
      });
      for (const pack of due) copying.set(pack, copied);
    }
    const ended = Promise.all(packs.flatMap((pack) => copying.get(pack) ?? []));
    await within(clock, WAIT_MS, undefined, (options) => unlessAborted(ended, options)).catch((error: unknown) => {
      if (!isTimeout(error)) throw error;
    });
  };
}
