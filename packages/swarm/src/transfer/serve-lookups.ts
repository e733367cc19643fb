import { encodeManifest, encodePackDescriptor, manifestIdFrom, packIdFrom } from '@quarry/content';
import type { PackId, PackStore, PeerId } from '@quarry/content';
import { shuffled } from '@quarry/runtime';
import type { Random } from '@quarry/runtime';
import type { Answer, Request, Network } from '../ports/network.ts';
import type { ManifestRights } from '../images/tickets.ts';
import { decodeGetBlob, encodeBlobHead, encodeBlobRefusal, GET_BLOB_BYTES } from '../protocol/record-messages.ts';
import type { GetBlob } from '../protocol/record-messages.ts';
import { protocols, protocolLimits } from '../protocol/protocols.ts';
import type { AskedPack } from '../protocol/piece-messages.ts';
import { decodeGetNeeds, encodeNeedsAnswer } from '../protocol/get-haves.ts';
import { emptyPieceSet, isEmptyPieceSet, pieceSetOf } from '../protocol/piece-set.ts';
import { masksOf, shapeFor } from '../scheduler/piece-masks.ts';
import { setRecent } from '../peer-limits.ts';
import type { ServeDeps } from './serve-pieces.ts';
import type { FetcherNeed } from './running-fetches.ts';

/** Smaller blobs are always sent, because a redirect to other holders costs as much. */
const MIN_REDIRECTED_BYTES = 16 * 1024;
/** Maximum number of blobs whose askers a seeder remembers, and of askers per blob. */
const MAX_REMEMBERED = 4096;
const MAX_ASKERS = 64;
const NAMED_PEERS = 4;

/**
 * Sends manifests and descriptors to authorised peers. A seeder sends each to the first few peers, and names these to
 * the others, as it does with pieces: a manifest has 0.05 % of its image, so for 300 nodes they would add a seventh of
 * the image.
 */
export function serveBlobs(
  deps: ServeDeps & {
    readonly rights: ManifestRights;
    readonly random: Random;
    readonly isConnected: (peer: PeerId) => boolean;
  },
  options: { readonly redirects: boolean; readonly blobGives: number },
): () => void {
  const askers = new Map<string, PeerId[]>();

  const othersToAsk = (id: string, peer: PeerId): PeerId[] => {
    const known = askers.get(id) ?? [];
    setRecent(askers, id, [...known.filter((other) => other !== peer), peer].slice(-MAX_ASKERS), MAX_REMEMBERED);
    const others = known.filter((other) => other !== peer && deps.isConnected(other));
    return others.length < options.blobGives ? [] : shuffled(others, deps.random).slice(0, NAMED_PEERS);
  };
  const serve = async (request: Request, find: (blob: GetBlob) => Promise<Uint8Array | undefined>): Promise<Answer> => {
    const blob = decodeGetBlob(request.bytes);
    const { id, insists } = blob;
    const body = await find(blob);
    if (!body) return encodeBlobRefusal({ kind: 'absent' });
    if (options.redirects && body.length >= MIN_REDIRECTED_BYTES) {
      const others = othersToAsk(Buffer.from(id).toString('hex'), request.peer);
      if (others.length > 0 && !insists) return encodeBlobRefusal({ kind: 'elsewhere', peers: others });
    }
    return deps.pacer.answer(encodeBlobHead(), body, { signal: request.signal });
  };
  const stops = [
    deps.network.handle(protocols.manifest, { maxRequestBytes: GET_BLOB_BYTES }, (request) =>
      serve(request, async ({ id, ticket }) => {
        const { peer, signal } = request;
        const manifest = await deps.rights.find(manifestIdFrom(id), { peer, ticket, signal });
        return manifest && encodeManifest(manifest);
      }),
    ),
    deps.network.handle(protocols.descriptor, { maxRequestBytes: GET_BLOB_BYTES }, (request) =>
      serve(request, async ({ id, proof }) => {
        const pack = packIdFrom(id);
        if (!deps.gate.admits(pack, request.peer, proof)) return undefined;
        const descriptor = await deps.descriptors.find(pack, request);
        return descriptor && encodePackDescriptor(descriptor);
      }),
    ),
  ];
  return () => {
    for (const stop of stops) stop();
  };
}

/** Reports to draining seeders what this node still needs, and what it has of the packs that others need. */
export function serveNeeds(deps: {
  readonly network: Network;
  readonly store: PackStore;
  readonly needs: () => readonly FetcherNeed[];
}): () => void {
  const { network, store } = deps;
  const { maxNeedsPacks } = protocolLimits;
  return network.handle(protocols.needs, { maxRequestBytes: maxNeedsPacks * 32 + 8 }, async ({ bytes }) => {
    const packs = new Map<PackId, AskedPack>();
    const isClosed = (pack: PackId): boolean => store.access(pack)?.kind === 'closed';
    for (const { pack, shape, need, have } of deps.needs()) {
      if (!isClosed(pack)) packs.set(pack, { pack, need: pieceSetOf(need, shape), have: pieceSetOf(have, shape) });
    }
    for (const pack of decodeGetNeeds(bytes)) {
      const present = packs.has(pack) || isClosed(pack) ? undefined : store.present(pack);
      const have = present ? pieceSetOf(masksOf(present), shapeFor(present.chunkCount)) : emptyPieceSet;
      if (!isEmptyPieceSet(have)) packs.set(pack, { pack, need: emptyPieceSet, have });
    }
    return encodeNeedsAnswer([...packs.values()].slice(0, maxNeedsPacks));
  });
}
