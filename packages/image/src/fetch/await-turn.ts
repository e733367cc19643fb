import { fullChunkSet, publicDomain } from '@quarry/content';
import type {
  Domain,
  FinishedPack,
  ImageKey,
  ImageReads,
  OriginRead,
  PackLease,
  PackStore,
  ReadTurn,
  Swarm,
} from '@quarry/content';
import { errorCode, type Clock, type Logger, type Waiting } from '@quarry/runtime';
import { imageDefaults } from '../options.ts';

export interface AwaitTurnDeps {
  readonly store: Pick<PackStore, 'addPack' | 'findPack' | 'lease'>;
  readonly swarm: Pick<Swarm, 'findDescriptor' | 'fetch'>;
  readonly reads: Pick<ImageReads, 'awaitTurn'>;
  readonly logger: Logger;
}

/**
 * Waits until it is this node's turn to read an image from its origin. While another node reads it, this one fetches
 * each pack that the reader has finished: most of the image is here when it is published. The caller looks for the
 * published image meanwhile, and aborts when it has found it. Rejects with the signal's reason alone.
 */
export async function awaitTurn(
  { store, swarm, reads, logger }: AwaitTurnDeps,
  image: ImageKey & { readonly domain: Domain },
  { signal }: { readonly signal: AbortSignal },
): Promise<ReadTurn> {
  const leases: PackLease[] = [];
  let arrivedBytes = 0;
  let isOver = false;
  const fetchPack = async ({ id, secret }: FinishedPack): Promise<void> => {
    const descriptor = (await store.findPack(id, { signal })) ?? (await swarm.findDescriptor(id, { secret, signal }));
    // The reader is not trusted, so packs of other projects are ignored.
    if (!descriptor || ![image.domain, publicDomain].includes(descriptor.domain)) return;
    if (isOver) return;
    leases.push(store.lease([id]));
    await store.addPack(descriptor, { signal });
    await swarm.fetch([{ pack: id, chunks: fullChunkSet(descriptor.chunkCount) }], {
      signal,
      label: image.ref,
      onBytes: (bytes) => (arrivedBytes += bytes),
    });
  };
  const onPack = (pack: FinishedPack): void => {
    fetchPack(pack).catch((error: unknown) => {
      if (signal.aborted) return; // the image was found
      logger.info('cannot download a part of an image yet. Another node is reading the image from the origin', {
        image: image.ref,
        pack: pack.id,
        code: errorCode(error),
      });
    });
  };
  try {
    return await reads.awaitTurn(image, { signal, onPack, arrivedBytes: () => arrivedBytes });
  } finally {
    isOver = true;
    for (const lease of leases) lease.release();
  }
}

/** A turn, and the origin budget for it. Both must be ended. */
export interface SharedRead {
  readonly turn: ReadTurn;
  readonly read: OriginRead;
}

/** Time that a node may wait for the origin budget before another node gets its turn. */
const BUDGET_MS = 60_000;
/** Pause after giving up a turn. Waiting nodes notice within this time that the node does not read. */
const YIELD_MS = 20_000;

/**
 * Waits for this node's turn, and then for the origin budget. A node that gets no budget, for example because it is
 * paused, lets another node have its turn and waits again. Rejects with the signal's reason, and with what the budget
 * rejects with.
 */
export async function openSharedRead(
  deps: AwaitTurnDeps & { readonly reads: ImageReads; readonly clock: Clock },
  image: ImageKey & { readonly domain: Domain },
  { signal }: { readonly signal: AbortSignal },
): Promise<SharedRead> {
  for (;;) {
    const turn = await awaitTurn(deps, image, { signal });
    const late = new AbortController();
    const yieldIfAwaited = (): void => {
      if (turn.isAwaited()) late.abort(new Error('the limit on reads from the origin allowed no read for a minute'));
      else cancel = deps.clock.after(YIELD_MS, yieldIfAwaited); // stays in the queue for the budget
    };
    let cancel = deps.clock.after(BUDGET_MS, yieldIfAwaited);
    try {
      const read = await deps.reads.openOriginRead({ signal: AbortSignal.any([signal, late.signal]) });
      turn.progress([]);
      return { turn, read };
    } catch (error) {
      turn.end({ isPublished: false });
      if (signal.aborted || !late.signal.aborted) throw error;
    } finally {
      cancel();
    }
    await deps.clock.sleep(YIELD_MS, { signal });
  }
}

/**
 * As `openSharedRead`, for a caller that cannot look for the image itself: resolves to undefined once `isPublished`
 * says that peers have it. Rejects with what `isPublished` rejects with, too.
 */
export async function openSharedReadOrFind(
  deps: AwaitTurnDeps & { readonly reads: ImageReads; readonly clock: Clock },
  image: ImageKey & { readonly domain: Domain },
  isPublished: (waiting: { readonly signal: AbortSignal }) => Promise<boolean>,
  options: Waiting,
): Promise<SharedRead | undefined> {
  const settled = new AbortController();
  const signal = options.signal ? AbortSignal.any([options.signal, settled.signal]) : settled.signal;
  const look = async (): Promise<undefined> => {
    do await deps.clock.sleep(imageDefaults.findPauseMs, { signal });
    while (!(await isPublished({ signal })));
  };
  const opening = openSharedRead(deps, image, { signal });
  let opened: SharedRead | undefined;
  try {
    opened = await Promise.race([opening, look()]);
    return opened;
  } finally {
    settled.abort(new Error('the image is found, or this node reads it'));
    if (!opened) opening.then(giveBack, () => {});
  }
}

/** A turn that comes too late goes to the next node. */
function giveBack({ turn, read }: SharedRead): void {
  read.release();
  turn.end({ isPublished: false });
}
