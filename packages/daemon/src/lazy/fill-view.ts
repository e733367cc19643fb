/** Downloads the chunks that no guest waits for. The tracker names their sources. */
import { chunkNeeds, hasChunk, minus } from '@quarry/content';
import type { ChunkSet, Manifest, PackDescriptor, PackId, PackStore, PackWant, Swarm } from '@quarry/content';
import { dataBytesOf } from '@quarry/image';
import { errorCode } from '@quarry/runtime';
import type { Abortable, Clock } from '@quarry/runtime';
import { SHORT_QUIET_MS } from './guest-priority.ts';
import type { GuestPriority } from './guest-priority.ts';
import type { GuestView } from './lazy-port.ts';
import { CHUNK_BYTES } from './read-patterns.ts';
import { createSlices } from './slices.ts';

export interface FillDeps {
  readonly store: Pick<PackStore, 'present'>;
  readonly swarm: Pick<Swarm, 'fetch'>;
  readonly descriptorOf: (pack: PackId) => Promise<PackDescriptor>;
  /** Whether the file must be complete as soon as possible. */
  readonly isPrioritised: () => Promise<boolean>;
  /** Called repeatedly while no host has some of the chunks. */
  readonly onNoSource: () => void;
  readonly priority: GuestPriority;
  readonly clock: Clock;
}

/** One large segment, so one connection. */
const SLICE_BYTES = 16 * 2 ** 20;
/** A guest that has just missed a chunk will probably miss another one. */
const QUIET_MS = 1000;
const MAX_PAUSE_MS = 5000;

/**
 * Resolves when each chunk was present once. Unless it is prioritised, it pauses after each slice for as long as the
 * slice took, so it leaves half of any link and disk to the guests.
 * @throws the errors of `Swarm.fetch`. Chunks without a source do not prevent the others
 */
export async function fillView(deps: FillDeps, { record, manifest }: GuestView, { signal }: Abortable): Promise<void> {
  const { store, swarm, clock, onNoSource } = deps;
  const descriptors = new Map<PackId, PackDescriptor>();
  for (const pack of manifest.packs) descriptors.set(pack, await deps.descriptorOf(pack));
  const descriptorOf = (pack: PackId): PackDescriptor => descriptors.get(pack) as PackDescriptor;
  const missing = (needs: ReadonlyMap<PackId, ChunkSet>): PackWant[] =>
    Array.from(needs, ([pack, chunks]) => {
      const present = store.present(pack);
      return { pack, chunks: present ? minus(chunks, present) : chunks };
    });
  let noSource: unknown;
  const fetch = (wants: readonly PackWant[], quietMs: number): Promise<number> =>
    deps.priority
      .background((options) => swarm.fetch(wants, { ...options, onNoSource, label: record.ref }), { quietMs, signal })
      .catch((error: unknown) => {
        if (errorCode(error) !== 'SWARM_NO_SOURCE') throw error;
        noSource = error;
        return 0;
      });

  const slices = createSlices(missing(chunkNeeds(manifest, descriptorOf)), descriptors);
  for (let pauseMs = 0; ; ) {
    const isPrioritised = await deps.isPrioritised();
    const slice = slices.take(isPrioritised ? Infinity : SLICE_BYTES);
    if (!slice) break;
    if (!isPrioritised) await clock.sleep(pauseMs, { signal });
    pauseMs = Math.min(MAX_PAUSE_MS, await fetch(slice.wants, isPrioritised ? SHORT_QUIET_MS : QUIET_MS));
  }
  if (noSource) throw noSource;
}

/** How many bytes of the image are in the store, without zeros. */
export function progressOf(
  store: Pick<PackStore, 'present'>,
  manifest: Manifest,
): { readonly doneBytes: number; readonly totalBytes: number } {
  const { count, packs, firstChunks, chunkCounts } = manifest.extents;
  const present = manifest.packs.map((pack) => store.present(pack));
  let chunks = 0;
  for (let i = 0; i < count; i += 1) {
    const set = present[packs[i] ?? -1];
    for (let n = 0; set && n < (chunkCounts[i] ?? 0); n += 1) if (hasChunk(set, (firstChunks[i] ?? 0) + n)) chunks += 1;
  }
  const totalBytes = dataBytesOf(manifest);
  return { doneBytes: Math.min(totalBytes, chunks * CHUNK_BYTES), totalBytes };
}
