/**
 * The half of a rehearsal that runs on a node. It downloads images as the gateway does, and discards the bytes. The
 * chunks stay until the rehearsal ends, so that hosts serve each other. Only memory holds the ids of the images.
 */
import { addAll, addRun, chunkNeeds, chunksOf, chunksPerSegment, createChunkSet, minus } from '@quarry/content';
import { plainBytesOf, segmentChunks } from '@quarry/content';
import type { BytesBySource, ChunkSet, ManifestId, PackDescriptor, PackId, PackReference } from '@quarry/content';
import { getDescriptors, openImageFile, type ChunkCounts } from '@quarry/download';
import type { DownloadDeps } from '@quarry/download';
import { errorCode, formatBytes, messageOf, silentLogger } from '@quarry/runtime';
import type { ReplicaAnswer, ReplicaRequest, RehearsalHandlers } from '../../cluster/replica-calls.ts';
import { MAX_REHEARSED } from '../../cluster/peer-call-messages.ts';
import type { RehearsedDownload } from '../../cluster/peer-call-messages.ts';
import { sumSources } from '../../common/call-types.ts';
import type { FetchEnd, FetchLog } from '../../fetch-records/fetch-recorder.ts';
import type { BorrowedPacks } from '../../images/borrowed-packs.ts';

/** A host ends a rehearsal if its seeder does not ask for the progress for this time. */
export const REHEARSAL_TIMEOUT_MS = 30_000;
const SEARCH_MS = 5000;

export interface RehearsingDeps extends Omit<DownloadDeps, 'store'> {
  readonly borrowed: BorrowedPacks;
  readonly history: FetchLog;
  readonly trustsPeer: (peer: string) => boolean;
  readonly acceptsImages: () => boolean;
  /** Bytes that the store can take without evicting anything. */
  readonly freeBytes: () => Promise<number>;
  /** Bytes that this host has received since its start. */
  readonly received: () => BytesBySource;
}

type Download = Omit<RehearsedDownload, 'endedAgoMs'> & { readonly endedAtMs?: number };

interface Rehearsal {
  readonly id: string;
  readonly seeder: string;
  readonly downloads: Map<ManifestId, Download>;
  /** The chunks that the downloads may store. */
  readonly reserved: Map<PackId, { readonly descriptor: PackDescriptor; readonly chunks: ChunkSet }>;
  readonly receivedBefore: BytesBySource;
  readonly running: Promise<void>[];
  readonly references: PackReference[];
  readonly ending: AbortController;
  cancelExpiry: () => void;
}

export function createRehearsingHost(deps: RehearsingDeps): RehearsalHandlers & { close: () => Promise<void> } {
  const { borrowed, clock, logger } = deps;
  let last: Rehearsal | undefined;
  /** The end of a rehearsal can overtake its first request. */
  let overtakenId: string | undefined;
  const end = async (rehearsal: Rehearsal, why: string): Promise<boolean> => {
    if (!rehearsal.ending.signal.aborted) logger.info('a rehearsal ends on this host', { why });
    rehearsal.cancelExpiry();
    rehearsal.ending.abort(new Error(why));
    await Promise.all(rehearsal.running);
    for (const reference of rehearsal.references.splice(0)) reference.release();
    rehearsal.reserved.clear();
    return await borrowed.restore();
  };
  const renew = (rehearsal: Rehearsal): void => {
    rehearsal.cancelExpiry();
    if (!rehearsal.ending.signal.aborted)
      rehearsal.cancelExpiry = clock.after(
        REHEARSAL_TIMEOUT_MS,
        () => void end(rehearsal, 'the seeder did not answer any more'),
      );
  };
  const endUnknown = async (id: string, peer: string): Promise<boolean> => {
    if (!deps.trustsPeer(peer)) return true;
    overtakenId = id;
    return last?.ending.signal.aborted === false || (await borrowed.restore());
  };
  const refuse = (reason: string): ReplicaAnswer => ({ kind: 'refused', reason });
  return {
    onRehearse(request, id) {
      const { from: seeder, manifest } = request;
      if (!deps.trustsPeer(seeder))
        return refuse(`this host does not trust ${seeder} (trust.publishers). Run the command on a seeder`);
      if (!deps.acceptsImages()) return refuse('this host takes no new images');
      if (id === overtakenId) return refuse('the seeder has ended the rehearsal');
      if (last?.id !== id || last.seeder !== seeder) {
        if (last && !last.ending.signal.aborted)
          return refuse(
            `this host is in another rehearsal. One without its seeder ends within ${REHEARSAL_TIMEOUT_MS / 1000} s`,
          );
        const parts = { downloads: new Map(), reserved: new Map(), running: [], references: [], cancelExpiry() {} };
        last = { id, seeder, ending: new AbortController(), receivedBefore: deps.received(), ...parts };
        logger.info('a rehearsal begins on this host', { peer: seeder });
      }
      const rehearsal = last;
      const { downloads, ending } = rehearsal;
      if (ending.signal.aborted) return refuse(messageOf(ending.signal.reason));
      renew(rehearsal);
      if (downloads.has(manifest.id)) return { kind: 'accepted' };
      if (downloads.size >= MAX_REHEARSED) return refuse(`a host rehearses at most ${MAX_REHEARSED} images at once`);
      const onShortage = async (): Promise<void> => void (await end(rehearsal, 'this host needed its disk space'));
      rehearsal.running.push(download(deps, rehearsal, request, onShortage));
      return { kind: 'accepted' };
    },
    async rehearsalState({ rehearsal: id, isEnd }, from) {
      const rehearsal = last;
      if (rehearsal?.id !== id || rehearsal.seeder !== from)
        return { downloads: [], peerBytes: 0, storeBytes: 0, isRestored: isEnd && (await endUnknown(id, from)) };
      renew(rehearsal);
      const isRestored = isEnd && (await end(rehearsal, 'the seeder has ended the rehearsal'));
      const downloads = [...rehearsal.downloads.values()].map(({ endedAtMs = clock.now(), ...one }) => ({
        ...one,
        endedAgoMs: Math.round(clock.now() - endedAtMs),
      }));
      const since = (source: 'peer' | 'seeder'): number => deps.received()[source] - rehearsal.receivedBefore[source];
      return { downloads, peerBytes: since('peer'), storeBytes: since('seeder'), isRestored };
    },
    close: async () => void (last && (await end(last, 'the daemon of this host stops'))),
  };
}

/** Downloads one image, and keeps its state in the rehearsal. Never rejects. */
async function download(
  deps: RehearsingDeps,
  rehearsal: Rehearsal,
  { record, manifest }: ReplicaRequest,
  onShortage: () => Promise<void>,
): Promise<void> {
  const { clock, borrowed } = deps;
  const { signal } = rehearsal.ending;
  const { ref, imageBytes } = record;
  let state: Download = { manifest: manifest.id, kind: 'fetching', wantedBytes: imageBytes, presentBytes: 0, why: '' };
  const note = (change: Partial<Download>): void =>
    void rehearsal.downloads.set(manifest.id, (state = { ...state, ...change }));
  note({});
  const beganMs = clock.now();
  const progress = () => ({ localBytes: 0, missingBytes: state.wantedBytes - state.presentBytes });
  using _running = deps.history.fetchBegan?.({ via: 'rehearsal', progress });
  const parts = { ...deps, store: borrowed.swarmStore, logger: silentLogger };
  let bytesBySource = sumSources([]);
  let end: Pick<FetchEnd, 'isOk' | 'reason' | 'message'> = { isOk: true };
  try {
    rehearsal.references.push(await borrowed.borrow(manifest.packs, onShortage));
    const descriptors = await getDescriptors(parts, manifest, { searchMs: SEARCH_MS, signal });
    const refusal = await reserve(deps, rehearsal, manifest, (pack) => descriptors.get(pack) as PackDescriptor);
    if (refusal !== undefined) return note({ kind: 'refused', why: refusal });
    const onCounts = ({ wantedBytes, presentBytes, bytesBySource: { local, peer, seeder } }: ChunkCounts): void =>
      note({ wantedBytes, presentBytes: presentBytes + local + peer + seeder });
    await using file = openImageFile(parts, { record, manifest }, { isListed: false });
    // The time of a download includes that of reading and verifying the chunks that this host has.
    for await (const bytes of file.read([{ from: 0, to: imageBytes }], { onCounts, signal })) file.recycle(bytes);
    const { peer, seeder } = file.progress();
    bytesBySource = { local: Math.max(0, imageBytes - peer - seeder), peer, seeder, origin: 0 };
  } catch (error) {
    end = { isOk: false, reason: errorCode(error), message: messageOf(signal.aborted ? signal.reason : error) };
  }
  const endedAtMs = clock.now();
  const ended = { image: ref, via: 'rehearsal', durationMs: endedAtMs - beganMs, bytesBySource, ...end } as const;
  deps.history.fetchEnded({ ...ended, onlyExplain: (why) => note({ why: why.replaceAll(ref, 'the image') }) });
  note(end.isOk ? { kind: 'complete', endedAtMs, presentBytes: state.wantedBytes } : { kind: 'failed' });
}

/** Reserves room for whole segments, because the tracker may assign them. Resolves to the reason if there is none. */
async function reserve(
  { borrowed, freeBytes }: RehearsingDeps,
  { reserved }: Rehearsal,
  manifest: ReplicaRequest['manifest'],
  descriptorOf: (pack: PackId) => PackDescriptor,
): Promise<string | undefined> {
  const absent = (pack: PackId, chunks: ChunkSet): ChunkSet =>
    minus(chunks, borrowed.swarmStore.present(pack) ?? createChunkSet(chunks.chunkCount));
  const missingBytes = (of: Rehearsal['reserved']): number =>
    [...of].reduce((sum, [pack, { descriptor, chunks }]) => sum + plainBytesOf(descriptor, absent(pack, chunks)), 0);
  const earlierBytes = missingBytes(reserved);
  // Chunks that arrive during the call may not be counted in its result.
  const roomBytes = (await freeBytes()) - Math.max(0, earlierBytes - missingBytes(reserved));
  const all = new Map(reserved);
  for (const [pack, needed] of chunkNeeds(manifest, descriptorOf)) {
    const { chunkCount } = needed;
    const chunks = createChunkSet(chunkCount);
    const perSegment = chunksPerSegment(chunkCount);
    for (const segment of new Set(chunksOf(absent(pack, needed)).map((chunk) => Math.floor(chunk / perSegment)))) {
      const { first, count } = segmentChunks(chunkCount, segment);
      addRun(chunks, first, count);
    }
    addAll(chunks, reserved.get(pack)?.chunks ?? chunks);
    all.set(pack, { descriptor: descriptorOf(pack), chunks });
  }
  const neededBytes = missingBytes(all);
  if (neededBytes > Math.max(missingBytes(reserved), roomBytes)) {
    const sizes = `${formatBytes(neededBytes)}, but its store has room for ${formatBytes(Math.max(0, roomBytes))}`;
    return `this host needs ${sizes}. A rehearsal evicts nothing: run "quarry gc" there, or raise store.maxBytes`;
  }
  for (const [pack, entry] of all) reserved.set(pack, entry);
  return undefined;
}
