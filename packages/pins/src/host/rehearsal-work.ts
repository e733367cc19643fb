/**
 * A rehearsal downloads an image as the gateway does, and leaves the store as it was. It writes only into packs of
 * which the host has nothing, and evicts these packs at its end. Other absent chunks arrive in memory and are dropped.
 * The image does not go into the catalog.
 */
import { addChunk, addPackSets, chunksOf, createChunkSet, isEmpty, minusPackSets } from '@quarry/content';
import { possibleViewRef } from '@quarry/content';
import type { ChunkSet, ImageRef, PackId, PackWant } from '@quarry/content';
import { openImageFile } from '@quarry/download';
import type { Downloads, RunningDownload } from '@quarry/download/records';
import { bytesInRanges, withoutThoseInUse } from '@quarry/image';
import { createSemaphore, errorCode, messageOf } from '@quarry/runtime';
import type { Abortable } from '@quarry/runtime';
import { missingChunksOf, progressOf } from './decide-space.ts';
import { describePinned } from './describe-pinned.ts';
import type { DescribeDeps, DescribedPin } from './describe-pinned.ts';
import type { SavedPin } from './pin-table.ts';
import { rangesInPacks } from './pin-work.ts';
import type { PinJob, PinWork } from './pin-work.ts';

export interface RehearsalDeps extends DescribeDeps {
  /** The images that this host downloads now, for other purposes than a rehearsal. */
  readonly runningImages: () => readonly ImageRef[];
  readonly downloads: Downloads;
}

/** What the pins of a rehearsal share on one host. */
interface Rehearsal {
  /** The packs that it may write into. */
  readonly brought: Set<PackId>;
  /** The chunks that arrive in memory. A real download would store them, so each arrives once. */
  readonly unstored: Map<PackId, ChunkSet>;
  /** The images that real downloads have requested meanwhile. Their packs stay. */
  readonly requested: Set<ImageRef>;
}

/** Chunks that arrive in memory have the priority of a guest's read. So each fetch is as short as such a read. */
const UNSTORED_CHUNKS = 32;
const UNSTORED_FETCHES = 4;
/** The store does not evict a pack while it sends that pack to another host, which takes ten seconds at most. */
const EVICTION_ATTEMPTS = 48;
const EVICTION_PAUSE_MS = 250;

export function createRehearsalWork(deps: RehearsalDeps, closing: Abortable): PinWork {
  const { store } = deps;
  const present = (pack: PackId) => store.present(pack);
  const inMemory = createSemaphore(UNSTORED_FETCHES);
  let running: Rehearsal | undefined;
  /** The jobs that have begun, by manifest and requester. */
  const members = new Set<string>();
  const memberOf = ({ pin }: Pick<SavedPin, 'pin'>): string => `${pin.requester} ${pin.manifest} ${pin.image}`;

  const fetchUnstored = async (
    { descriptors }: DescribedPin,
    wanted: Rehearsal['unstored'],
    { follow, signal }: Abortable & Pick<RunningDownload, 'follow'>,
  ) => {
    const received = { peer: 0, seeder: 0, origin: 0, missingBytes: undefined };
    follow({ progress: () => received });
    const fetchOne = async (want: PackWant): Promise<void> => {
      const { bytesBySource } = await deps.swarm.fetch([want], { priority: 'urgent', onUnstored() {}, signal });
      received.peer += bytesBySource.peer;
      received.seeder += bytesBySource.seeder;
    };
    const wants = [...wanted].flatMap(([pack, set]) =>
      Array.from(splitChunks(set), (chunks) => ({ pack, chunks, descriptor: descriptors.get(pack) })),
    );
    await Promise.all(wants.map((want) => inMemory.run(() => fetchOne(want), { signal })));
  };

  return {
    async complete(job) {
      members.add(memberOf(job));
      running ??= { brought: new Set(), unstored: new Map(), requested: new Set(deps.runningImages()) };
      const rehearsal = running;
      const described = await describePinned(deps, job);
      const { found, needs } = described;
      const { stored, unstored } = await dividePacks(deps, rehearsal, job, described);
      job.showProgress(() => progressOf(needs, present));

      const readPacks = new Set(needs.chunks.keys()).difference(new Set(unstored.keys()));
      const fresh = minusPackSets(unstored, rehearsal.unstored);
      addPackSets(rehearsal.unstored, fresh);
      await job.save(stored);
      await using file = openImageFile(deps, found, { isListed: false });
      const { ref: image } = found.record;
      const totalBytes = bytesInRanges(rangesInPacks(found.manifest, new Set(needs.chunks.keys())));
      const { follow, end } = deps.downloads.begin({ image, via: 'rehearsal', totalBytes });
      follow(file);
      const stopping = new AbortController();
      const options = { signal: AbortSignal.any([job.signal, stopping.signal]) };
      // The time of a download includes that of reading and verifying the chunks that this host has.
      const read = async (): Promise<void> => {
        for await (const bytes of file.read(rangesInPacks(found.manifest, readPacks), options)) file.recycle(bytes);
      };
      try {
        await Promise.all([read(), fetchUnstored(described, fresh, { ...options, follow })]);
        return end({ result: 'ok' }).cause.replaceAll(image, 'the image');
      } catch (error) {
        end({
          result: job.signal.aborted ? 'cancelled' : 'failed',
          reason: errorCode(error),
          message: messageOf(error),
        });
        throw error;
      } finally {
        stopping.abort(new Error('the download has ended'));
      }
    },
    async cleanUp(ended) {
      const rehearsal = running;
      members.delete(memberOf(ended));
      for (const pack of ended.packs) rehearsal?.brought.add(pack);
      if (members.size > 0) return;
      running = undefined;
      // After a kill, only the catalog shows what real downloads have used. A rehearsal adds nothing to it.
      const unused = rehearsal
        ? rehearsal.brought.difference(await packsOfImages(deps, rehearsal.requested))
        : new Set(await withoutThoseInUse(deps.catalog, ended.packs));
      await evictPacks(deps, unused, closing);
    },
    noteRequested: (image) => void running?.requested.add(image),
  };
}

/** Decides which absent chunks go into the store, and reserves space for them. @throws PinError PIN_REFUSED */
async function dividePacks({ store }: RehearsalDeps, { brought }: Rehearsal, job: PinJob, { needs }: DescribedPin) {
  const pinned = await pinnedPacksOf(store);
  const isUntouched = (pack: PackId): boolean => isEmpty(store.present(pack) ?? createChunkSet(1)) && !pinned.has(pack);
  const stored = [...needs.chunks].filter(([pack]) => brought.has(pack) || isUntouched(pack));
  const packs = stored.map(([pack]) => pack);
  for (const pack of packs) brought.add(pack);
  await job.reserve({ ...needs, chunks: new Map(stored) });
  const unstored = missingChunksOf(needs.chunks, (pack) => store.present(pack));
  for (const pack of packs) unstored.delete(pack);
  return { stored: packs, unstored };
}

function* splitChunks(set: ChunkSet): Generator<ChunkSet> {
  const chunks = [...chunksOf(set)];
  for (let at = 0; at < chunks.length; at += UNSTORED_CHUNKS) {
    const part = createChunkSet(set.chunkCount);
    for (const chunk of chunks.slice(at, at + UNSTORED_CHUNKS)) addChunk(part, chunk);
    yield part;
  }
}

async function pinnedPacksOf(store: RehearsalDeps['store']): Promise<ReadonlySet<PackId>> {
  return new Set([...(await store.pins()).values()].flat());
}

/** The packs of these images and of their guest views. */
async function packsOfImages({ catalog }: RehearsalDeps, images: Iterable<ImageRef>): Promise<ReadonlySet<PackId>> {
  const packs = new Set<PackId>();
  for (const ref of [...images].flatMap((image) => [image, possibleViewRef(image) ?? image]))
    for (const record of await catalog.findRecords(ref))
      for (const pack of (await catalog.findManifest(record.manifest))?.packs ?? []) packs.add(pack);
  return packs;
}

/** A pack that another pin or a download has begun to use stays, and is ordinary content of the store. */
async function evictPacks({ store, clock }: RehearsalDeps, packs: ReadonlySet<PackId>, closing: Abortable) {
  for (let attempt = 1; attempt <= EVICTION_ATTEMPTS; attempt += 1) {
    const only = packs.difference(await pinnedPacksOf(store));
    await store.evict(0, { only });
    if (closing.signal.aborted || !only.values().some((pack) => store.present(pack))) return;
    await clock.sleep(EVICTION_PAUSE_MS);
  }
}
