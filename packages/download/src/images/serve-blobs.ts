import { checkPackProof, encodeManifest, encodePackDescriptor } from '@quarry/content';
import { isRawImage, isImageProof } from '@quarry/content';
import type { ImageRecord, PackId, PeerId } from '@quarry/content';
import { createRequestLimit } from '@quarry/network/messages';
import { createExpiringMap, createSingleFlight, createTokenBucket, unlessAborted } from '@quarry/runtime';
import type { TokenBucket } from '@quarry/runtime';
import type { CallName } from './peer-requests.ts';
import { blobRequest, MAX_LISTED, MAX_RECORDS, recordsAnswer } from './blob-messages.ts';
import type { BlobRequest } from './blob-messages.ts';
import type { ImagesContext } from './context.ts';
import { MAX_DELAY_MS } from './find-blobs.ts';
import type { LocalImages } from './local-images.ts';
import { descriptorName } from './recent.ts';
import { cachedName, isPublic, manifestName, topicOfRef } from './records.ts';

type Request = BlobRequest & { readonly peer: PeerId; readonly signal: AbortSignal };

const NOTHING = new Uint8Array();
/**
 * Per-blob rate limit for hedged requests. Excess requests are delayed, and the host that each requester asked first
 * usually responds in the meantime.
 */
const HEDGES = { burst: 12, tokensPerSecond: 2 } as const;

/** Serves records, manifests and descriptors to peers. Returns the functions that unregister the handlers. */
export function serveBlobs(context: ImagesContext, local: LocalImages): (() => void)[] {
  const { network, cache, recent, clock } = context;
  const images = createImageServer(context, local);
  const hedges = createExpiringMap<string, TokenBucket>(clock, { keepMs: 10_000, maxWeight: 8192 });

  /** Rate limit for list requests, which are expensive and rare. */
  const admits = createRequestLimit(clock, { burst: 256, perSecond: 8 });

  const descriptor = async ({ id, proof, peer, signal }: Request): Promise<Uint8Array | undefined> => {
    const pack = id as PackId;
    const cached = cache.access(pack);
    const packs = recent.searches.values().find((search) => search.packs.has(pack))?.packs;
    const expected = packs ? { secret: packs.get(pack) } : recent.packs.get(pack);
    const cachedSecret = cached?.kind === 'secret' ? cached.secret : undefined;
    const secret = cached ? cachedSecret : expected?.secret;
    // Check the proof even for an unknown pack, so that timing does not reveal whether the pack exists.
    const isProven = checkPackProof(proof, secret ?? new Uint8Array(32), { requester: peer, server: network.peerId });
    if (!(cached ?? expected) || (secret && !isProven)) return undefined;
    if (!cached) return awaitBlob(context, descriptorName(pack, secret), signal);
    const found = await cache.findPack(pack, { signal });
    return found && encodePackDescriptor(found);
  };
  const handle = (name: CallName, answer: (request: Request) => Promise<Uint8Array | undefined>): (() => void) =>
    network.handle(`images/${name}`, { maxRequestBytes: 1024 }, async ({ peer, bytes, signal }) => {
      const request = { ...blobRequest.decode(bytes), peer, signal };
      const blob = name === 'list' && !admits(peer) ? undefined : await answer(request);
      if (blob && request.isHedge && request.id) {
        const bucket =
          hedges.get(request.id) ?? hedges.set(request.id, createTokenBucket({ ...HEDGES, nowMs: clock.now() }));
        await clock.sleep(Math.min(MAX_DELAY_MS, bucket.take(clock.now(), 1)), { signal });
      }
      return blob ?? NOTHING;
    });

  return [
    handle('records', async (request) => recordsAnswer.encode({ records: await images.records(request) })),
    handle('list', async ({ topic }) => recordsAnswer.encode({ records: images.list(topic ?? '') })),
    handle('manifest', (request) => images.manifest(request)),
    handle('descriptor', descriptor),
    hedges.clear,
  ];
}

/** Waits for a blob that this host is fetching or is about to fetch. */
async function awaitBlob({ recent, limited }: ImagesContext, name: string, signal: AbortSignal) {
  return (
    recent.get(name) ?? (await limited(MAX_DELAY_MS, { signal }, (ending) => recent.next(name, { signal: ending })))
  );
}

function createImageServer(context: ImagesContext, { byTopic }: LocalImages) {
  const { network, catalog, recent, tombstones, isTrusted, isWithheld } = context;
  const loads = createSingleFlight<Uint8Array | undefined>();
  const signed = (all: readonly ImageRecord[]): ImageRecord[] =>
    all
      .filter((record) => isTrusted(record) && !tombstones.covers(record) && !isWithheld(record))
      .slice(0, MAX_RECORDS);

  /**
   * Returns the records that the peer is allowed to see. Without the secret, a private image is indistinguishable from
   * an unknown one.
   */
  const records = async (
    { topic = '', proof = NOTHING, peer, signal }: Request,
    withOffers = false,
  ): Promise<ImageRecord[]> => {
    const own = byTopic.get(topic);
    const search = recent.searches.get(topic);
    const proves = (secret: Uint8Array | undefined): boolean =>
      isImageProof(proof, secret ?? NOTHING, peer, network.peerId) && secret !== undefined;
    if (!own && search?.running && (!search.secret || proves(search.secret)))
      await unlessAborted(
        search.running.catch(() => {}), // the download that started the search reports the error
        { signal },
      );
    const all = [...(own ?? search?.found.keys() ?? [])].filter((record) => isPublic(record) || proves(record.secret));
    // Only seeders are allowed to fetch the manifest of an offer.
    return withOffers && context.tracker.isSeeder(peer) ? all : signed(all);
  };
  const load = async (record: ImageRecord, signal: AbortSignal): Promise<Uint8Array | undefined> => {
    const manifest = await catalog.findManifest(record.manifest, { signal });
    if (manifest?.dedupScope !== record.dedupScope) return undefined;
    const bytes = encodeManifest(manifest);
    recent.put(cachedName(record), bytes);
    return bytes;
  };
  return {
    records,
    async manifest(request: Request): Promise<Uint8Array | undefined> {
      const { topic = '', id = '', signal } = request;
      const record = (await records(request, true)).find((one) => manifestName(one) === id);
      if (!record) return undefined;
      const name = cachedName(record);
      const isOwn = byTopic.has(topic);
      const mayLoad = !recent.get(name) && (isOwn || isPublic(record));
      const loaded = mayLoad ? await loads.run(name, (shared) => load(record, shared), { signal }) : recent.get(name);
      return loaded ?? (isOwn ? undefined : awaitBlob(context, name, signal));
    },
    list(after: string): ImageRecord[] {
      const page: ImageRecord[] = [];
      for (const topic of [...byTopic.keys()].filter((other) => other > after).sort()) {
        if (page.length >= MAX_LISTED) break;
        page.push(
          ...signed((byTopic.get(topic) ?? []).filter(({ ref }) => !isRawImage(ref) && topicOfRef(ref) === topic)),
        );
      }
      return page;
    },
  };
}
