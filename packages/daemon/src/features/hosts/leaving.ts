/**
 * Runs on a host that is being retired by `quarry hosts remove`. The host stops accepting new images and deletes its
 * private ones.
 */
import type { Finding } from '@quarry/summaries';
import { asImage, countChunks, limits, publicScope } from '@quarry/content';
import type { ImageCatalog, PackCache } from '@quarry/content';
import type { LazyFiles } from '@quarry/files';
import type { PinService } from '@quarry/pins';
import { counted, isTimeout, unlessAborted, within } from '@quarry/runtime';
import type { Abortable, Clock } from '@quarry/runtime';
import type { ImageLifecycle } from '../../images/image-lifecycle.ts';
import type { OperatorState } from '../../operator/operator-state.ts';
import type { LeaveProgress } from './api.ts';

interface LeavingDeps {
  readonly self: { readonly peer: string };
  readonly operator: Pick<OperatorState, 'state'>;
  readonly cache: Pick<PackCache, 'inventory' | 'access' | 'discard' | 'readable'>;
  readonly catalog: Pick<ImageCatalog, 'listRecords'>;
  readonly images: Pick<ImageLifecycle, 'forget'>;
  readonly pins: Pick<PinService, 'list' | 'endRequested'>;
  readonly lazyFiles: Pick<LazyFiles, 'list'>;
  readonly hostNames: () => ReadonlyMap<string, string>;
  readonly clock: Clock;
}

export interface Leaving {
  /** Starts the deletion unless it is already running, and waits a few seconds for it to finish. */
  leave(options: Abortable): Promise<LeaveProgress>;
  findings(): readonly Finding[];
  close(): Promise<void>;
}

/** Respond within this time, because a call between hosts times out after 10 seconds. */
const RESPOND_WITHIN_MS = 5000;
const REMOVED: Finding = {
  check: 'removed',
  level: 'error',
  message: 'an operator has removed this host from the cluster',
  advice: 'Uninstall Quarry from this host, or rejoin by running "quarry join --force" with a new token.',
};

export async function openLeaving(deps: LeavingDeps): Promise<Leaving> {
  const { self, clock } = deps;
  const { state } = deps.operator;
  const hasJoinedAgain = state.value.removedPeer !== undefined && state.value.removedPeer !== self.peer;
  if (hasJoinedAgain) await state.update((saved) => ({ ...saved, isDraining: false, removedPeer: undefined }));
  let deleting: Promise<LeaveProgress> | undefined;
  return {
    async leave({ signal }) {
      const reason = await findDependents(deps, { signal });
      if (reason !== undefined) return { state: 'refused', reason };
      await state.update((saved) => ({ ...saved, isDraining: true, removedPeer: self.peer }));
      const running = (deleting ??= deletePrivateImages(deps));
      const settled = Promise.allSettled([running]);
      try {
        await within(clock, RESPOND_WITHIN_MS, signal, (options) => unlessAborted(settled, options));
      } catch (error) {
        if (isTimeout(error)) return { state: 'deleting' };
        throw error;
      }
      deleting = undefined;
      return await running;
    },
    findings: () => (state.value.removedPeer === undefined ? [] : [REMOVED]),
    close: async () => void (await Promise.allSettled([deleting])),
  };
}

/**
 * Returns the reason that this host cannot be removed yet, or undefined if the removal would not harm any instance. A
 * lazy file depends on the cluster until it is complete.
 */
async function findDependents(
  { lazyFiles, pins, hostNames }: LeavingDeps,
  options: Abortable,
): Promise<string | undefined> {
  const files = await lazyFiles.list(options);
  const instances = files.flatMap((file) => file.instances).join(', ');
  if (files.length > 0)
    return `it is still downloading ${counted(files.length, 'lazy base file')} (instances: ${instances || 'none yet'})`;
  const hosts = new Set(
    pins.list().flatMap(({ owner, requester }) => (owner === 'lazy' ? (hostNames().get(requester) ?? requester) : [])),
  );
  return hosts.size > 0 ? `lazy base files on ${[...hosts].join(', ')} still depend on it` : undefined;
}

async function deletePrivateImages({ cache, catalog, pins, images }: LeavingDeps): Promise<LeaveProgress> {
  await pins.endRequested('an operator is removing this host');
  const packs = [...cache.inventory()].flatMap(({ pack }) => (cache.access(pack)?.kind === 'secret' ? pack : []));
  const records = await Array.fromAsync(catalog.listRecords(), asImage);
  const refs = new Set(records.flatMap(({ ref, dedupScope }) => (dedupScope === publicScope ? [] : ref)));
  let bytes = 0;
  for (const ref of refs) bytes += (await images.forget(ref, 'purged')).bytes;
  // Chunks left by a failed upload or download do not belong to any image, so discard the private packs as well.
  bytes += (await cache.discard(packs)).bytes;
  const leftBytes = packs.reduce((sum, pack) => sum + bytesOf(cache.readable(pack)), 0);
  return { state: 'deleted', images: refs.size, bytes, leftBytes };
}

/** Estimates the size of the chunks. Most chunks of a disk image have the fixed chunk size. */
function bytesOf(chunks: ReturnType<PackCache['readable']>): number {
  return chunks ? countChunks(chunks) * limits.fixedChunkBytes : 0;
}
