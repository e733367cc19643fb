/** Gathers the facts for a forecast: the chunks of the images, and which node has them. */
import type { Limits } from '@quarry/summaries';
import { chunkNeeds, imageRef, isOfImage } from '@quarry/content';
import type {
  ChunkSet,
  ImageCatalog,
  ImageRecord,
  Manifest,
  Origin,
  OriginImage,
  PackDescriptor,
  PackId,
  PackStore,
  PeerId,
  Swarm,
} from '@quarry/content';
import { createSemaphore, errorCode } from '@quarry/runtime';
import type { Clock, Logger, AbortOptions } from '@quarry/runtime';
import { anyTable, tryParse } from '@quarry/runtime/schema';
import * as v from 'valibot';
import type { QuarrySwarm } from '../../cluster/quarry-swarm.ts';
import { DaemonError } from '../../common/daemon-error.ts';
import { findDescriptors } from '../../images/list-images.ts';
import type { MemberLink, PlanFacts, PlanImage, PlanMember } from './api.ts';
import { listOfChunks, planPackOf } from './pack-runs.ts';

export type PlanningMember = Omit<PlanMember, 'link' | 'holds'> & { readonly peer: PeerId };

export interface PlanningDeps {
  readonly self: PlanningMember;
  readonly store: PackStore;
  readonly catalog: ImageCatalog;
  readonly swarm: Pick<Swarm, 'findRecords' | 'findManifest' | 'findDescriptor'>;
  /** All other nodes. */
  readonly members: () => readonly PlanningMember[];
  readonly holdings: QuarrySwarm['holdings'];
  /** Asks another node for the speed of its link. It may refuse. */
  readonly requestLink: (peer: PeerId, options: AbortOptions) => Promise<unknown>;
  /** Returns the id of the image that an operator means. */
  readonly findId: (image: string, options: AbortOptions) => Promise<string>;
  /** The origin, read with this daemon's own token if it has one. */
  readonly origin: Origin | undefined;
  readonly trusts: (record: ImageRecord) => boolean;
  readonly ownLink: () => Promise<MemberLink>;
  readonly limits: () => Limits;
  readonly wireRatio: () => number;
  readonly clock: Clock;
  readonly logger: Logger;
}

/** Number of nodes to ask at once. They answer from memory. */
const CONCURRENT_REQUESTS = 16;
/** Number of images to look up at once. */
const FOUND_AT_ONCE = 4;

/** Rejects with DAEMON_IMAGE_NOT_FOUND, naming the images that neither a node nor Glance knows. */
export async function collectFacts(
  deps: PlanningDeps,
  names: readonly string[],
  { signal }: AbortOptions,
): Promise<PlanFacts> {
  const { images, descriptors } = await findChunks(deps, names, signal);
  const slots = createSemaphore(CONCURRENT_REQUESTS);
  const requested = descriptors.map(({ id, chunkCount }) => ({ pack: id, chunkCount }));
  const holdings = await deps.holdings(requested, { signal });
  const request = async ({ peer, zone, host, role, addresses }: PlanningMember): Promise<PlanMember> => {
    const sets = new Map<number, ChunkSet>();
    for (const [index, { id }] of descriptors.entries()) {
      const chunks = peer === deps.self.peer ? deps.store.present(id) : holdings.get(peer)?.whole.get(id);
      if (chunks) sets.set(index, chunks);
    }
    const link = await slots.run(() => findLink(deps, peer, signal), { signal });
    return { peer, zone, host, role, addresses, link, holds: listOfChunks(sets) };
  };
  return {
    atMs: Math.round(deps.clock.wallMs()),
    self: deps.self.peer,
    limits: deps.limits(),
    members: await Promise.all([deps.self, ...deps.members()].map(request)),
    packs: descriptors.map(planPackOf),
    images,
    wireRatio: deps.wireRatio(),
  };
}

/** Null: the host refuses to report the speed of its link, or does not answer. */
async function findLink(deps: PlanningDeps, peer: PeerId, signal: AbortSignal | undefined): Promise<MemberLink | null> {
  if (peer === deps.self.peer) return await deps.ownLink();
  try {
    return memberLinkFrom(await deps.requestLink(peer, { signal }));
  } catch (error) {
    signal?.throwIfAborted();
    deps.logger.debug('a host did not report the speed of its link', { peer, error });
    return null;
  }
}

type Found =
  | { readonly kind: 'made'; readonly manifest: Manifest; readonly descriptors: readonly PackDescriptor[] }
  | { readonly kind: 'unmade'; readonly imageBytes: number; readonly why: string }
  | { readonly kind: 'unknown'; readonly why: string };

async function findChunks(
  deps: PlanningDeps,
  images: readonly string[],
  signal: AbortSignal | undefined,
): Promise<{ readonly images: readonly PlanImage[]; readonly descriptors: readonly PackDescriptor[] }> {
  const slots = createSemaphore(FOUND_AT_ONCE);
  const found = await Promise.all(images.map((image) => slots.run(() => findImage(deps, image, signal), { signal })));
  const unknown = images.flatMap((image, i) => {
    const one = found[i];
    return one?.kind === 'unknown' ? [`${image} (${one.why})`] : [];
  });
  if (unknown.length > 0)
    throw new DaemonError('DAEMON_IMAGE_NOT_FOUND', `no such image: ${unknown.join(', ')}`, {
      details: { images: unknown },
    });
  const places = new Map<PackId, number>();
  const descriptors: PackDescriptor[] = [];
  const listed = found.map((one, i): PlanImage => {
    const image = images[i] ?? '';
    if (one.kind === 'unknown') throw new TypeError('some images are unknown');
    if (one.kind === 'unmade') return { image, ...one };
    const byId = new Map(one.descriptors.map((descriptor) => [descriptor.id, descriptor]));
    const sets = new Map<number, ChunkSet>();
    for (const [pack, needed] of chunkNeeds(one.manifest, (id) => byId.get(id) as PackDescriptor)) {
      const place = places.get(pack) ?? descriptors.push(byId.get(pack) as PackDescriptor) - 1;
      places.set(pack, place);
      sets.set(place, needed);
    }
    const { imageBytes, domain } = one.manifest;
    return { image, kind: 'known', imageBytes, domain, chunks: listOfChunks(sets) };
  });
  return { images: listed, descriptors };
}

/**
 * Looks up the chunks of an image: in the catalog of this node, then on trusted nodes. If they are unknown, only the
 * size from Glance is used.
 */
async function findImage(deps: PlanningDeps, image: string, signal: AbortSignal | undefined): Promise<Found> {
  const { catalog, swarm } = deps;
  const ref = imageRef(await deps.findId(image, { signal }));
  const own = (await catalog.findRecords(ref, { signal })).filter(deps.trusts);
  const published = own.length > 0 ? [] : await swarm.findRecords(ref, { signal });
  const trusted = [...own, ...published.filter(deps.trusts)];
  let glance: OriginImage | undefined;
  let why = deps.origin ? '' : 'no other host has it, and this host cannot ask Glance. Run the command on the seeder';
  if (trusted.length === 0 && deps.origin) {
    try {
      glance = await deps.origin.describe(ref, { signal });
    } catch (error) {
      signal?.throwIfAborted();
      why = `no other host has it, and the origin answered ${errorCode(error) ?? String(error)}`;
    }
  }
  if (glance?.hash) {
    // Only the size and the hash find a private image.
    const { imageBytes, hash, domain } = glance;
    const found = await swarm.findRecords(ref, { imageBytes, hash, domain, signal });
    trusted.push(...found.filter(deps.trusts).filter(isOfImage(glance)));
  }
  for (const record of trusted) {
    const manifest =
      (await catalog.findManifest(record.manifest, { signal })) ??
      (await swarm.findManifest(record.manifest, { signal }));
    if (!manifest) continue;
    const descriptors = await findDescriptors(deps, manifest, signal);
    if (descriptors) return { kind: 'made', manifest, descriptors };
    why = 'no connected host knows all of its packs';
  }
  if (published.length > 0 && trusted.length === 0 && why === '') why = 'no seeder of this cluster has signed it';
  const known = glance ?? trusted[0];
  if (!known) return { kind: 'unknown', why };
  return {
    kind: 'unmade',
    imageBytes: known.imageBytes,
    why: why || 'no connected host has its manifest',
  };
}

/** Checks what another node reported. Null: it is not valid. */
function memberLinkFrom(answer: unknown): MemberLink | null {
  const rate = v.nullish(v.pipe(v.number(), v.gtValue(0)), null);
  const cores = v.optional(v.pipe(v.number(), v.minValue(1)));
  const link = v.object({ linkBytesPerSecond: rate, uploadBytesPerSecond: rate, downloadBytesPerSecond: rate, cores });
  return v.is(anyTable, answer) ? (tryParse(link, answer) ?? null) : null;
}
