/**
 * Reports the progress of a drain. The draining host copies nothing itself: the seeder responsible for replica
 * placement moves the snapshot replicas.
 */
import { asImage, imageKeyOf, isRawImage, isOwnRecord, publicScope } from '@quarry/content';
import type { ImageCatalog, ImageRecord, ImageRef, PackId, PackCache, PeerId, Signer } from '@quarry/content';
import { isTrusted, type Trust } from '@quarry/download';
import type { LazyFiles } from '@quarry/files';
import { findUnreplicated, type HostStates, type Moves, type PinService } from '@quarry/pins';
import type { Abortable, Logger } from '@quarry/runtime';
import { textAs } from '@quarry/runtime/schema';
import * as v from 'valibot';
import type { QuarrySwarm } from '../../cluster/quarry-swarm.ts';
import type { AffectedImages, DrainSummary } from '../../common/call-types.ts';
import type { ImageLabels } from '../../images/image-names.ts';
import { affectedImages } from '../../images/purge-images.ts';

export interface DrainDeps {
  readonly self: { readonly role: string };
  readonly swarm: Pick<QuarrySwarm, 'tracker' | 'members' | 'holdings' | 'requestReport' | 'seedersFor' | 'askSeeder'>;
  readonly cache: Pick<PackCache, 'inventory' | 'access'>;
  readonly catalog: Pick<ImageCatalog, 'listRecords' | 'findManifest'>;
  readonly labels: Pick<ImageLabels, 'of'>;
  readonly pins: Pick<PinService, 'list' | 'imagesOf'>;
  readonly lazyFiles: Pick<LazyFiles, 'list' | 'findReaders'>;
  readonly hostNames: () => ReadonlyMap<string, string>;
  readonly signer: Signer;
  readonly trust: Trust;
  readonly logger: Logger;
}

type ReplicaProgress = Pick<DrainSummary, 'movingReplicas' | 'stayingReplicas' | 'isSeederMissing'> & HostStates;

const images = v.array(textAs<ImageRef>());
const movesSchema = v.object({
  moving: images,
  unplaced: images,
  drainedHosts: v.array(textAs<PeerId>()),
  isAwaitingHosts: v.boolean(),
});
const UNKNOWN_HOSTS: HostStates = { drainedHosts: [], isAwaitingHosts: false };

export async function readDrainProgress(deps: DrainDeps, options: Abortable): Promise<DrainSummary> {
  const isSeeder = deps.self.role === 'seeder';
  const { drainedHosts, ...replicas } = isSeeder
    ? { movingReplicas: [], stayingReplicas: [], isSeederMissing: false, ...UNKNOWN_HOSTS }
    : await readReplicaProgress(deps, options);
  const lazyFiles = await deps.lazyFiles.list(options);
  const requesters = deps.pins.list().flatMap(({ owner, requester }) => (owner === 'lazy' ? requester : []));
  const isWaiting = replicas.movingReplicas.length > 0 || lazyFiles.length > 0;
  const sole = isWaiting ? [] : (await findSoleImages(deps, { ...options, drainedHosts })).images;
  const onlyInGlance = isWaiting ? [] : [...new Set([...replicas.stayingReplicas, ...sole.map(({ image }) => image)])];
  return {
    isWaiting,
    ...replicas,
    onlyInGlance: onlyInGlance.map((image) => ({ image, name: deps.labels.of(image as ImageRef).name })),
    lazyFiles,
    lazyReaders: await deps.lazyFiles.findReaders(),
    lazyHosts: Array.from(new Set(requesters), (peer) => deps.hostNames().get(peer) ?? peer),
  };
}

/**
 * Returns the images that have chunks stored only on this host. On a node, only private chunks count, because the
 * seeders retain the public ones. Raw images are ignored, because a seeder can regenerate them. Replicas on
 * `drainedHosts` do not count as other copies.
 */
export async function findSoleImages(
  deps: DrainDeps,
  { signal, drainedHosts = [] }: Abortable & { readonly drainedHosts?: readonly PeerId[] },
): Promise<AffectedImages> {
  const { swarm, cache, catalog, logger } = deps;
  const isCounted = (pack: PackId): boolean => deps.self.role === 'seeder' || cache.access(pack)?.kind !== 'open';
  const own = [...cache.inventory({ skipsEmpty: true })].filter(({ pack }) => isCounted(pack));
  const chunks = new Map(own.map(({ pack, present }) => [pack, present]));
  // A tracker that is not a seeder could misreport what other hosts hold.
  const members = swarm.tracker()?.isTrusted ? swarm.members() : [];
  const hosts = members.map(({ peer }) => peer).filter((peer) => !drainedHosts.includes(peer));
  const sole = await findUnreplicated(swarm.holdings, { chunks, hosts }, { signal }).catch((error: unknown) => {
    signal.throwIfAborted();
    logger.info("cannot get other hosts' chunk lists from the tracker", { error });
    return chunks;
  });
  const among = (await Array.fromAsync(catalog.listRecords({ signal }))).filter(({ ref }) => !isRawImage(ref));
  return await affectedImages(deps, sole.keys(), { signal, among });
}

async function readReplicaProgress(deps: DrainDeps, options: Abortable): Promise<ReplicaProgress> {
  // List the uploads first. A seeder registers an upload as a snapshot before it closes the offer, so in this order
  // every snapshot appears in at least one of the two results.
  const uploads = await findUploadsBeingSigned(deps, options);
  const moves = await requestMoves(deps, options);
  const pinned = deps.pins.imagesOf('shelve');
  if (!moves)
    return {
      movingReplicas: uploads,
      stayingReplicas: [...pinned],
      isSeederMissing: pinned.size > 0,
      ...UNKNOWN_HOSTS,
    };
  const { moving, unplaced, ...hostStates } = moves;
  const leaving = pinned.difference(new Set(unplaced));
  const movingReplicas = [...new Set([...uploads, ...leaving, ...moving])];
  return { movingReplicas, stayingReplicas: unplaced, isSeederMissing: false, ...hostStates };
}

/**
 * Asks the seeder responsible for replica placement which of this host's replicas are being moved. Resolves to
 * undefined if there is no such seeder or it does not respond.
 */
async function requestMoves(
  { swarm, logger }: DrainDeps,
  { signal }: Abortable,
): Promise<(Moves & HostStates) | undefined> {
  const tracker = swarm.tracker();
  if (!tracker?.isTrusted) return undefined;
  try {
    return v.parse(movesSchema, await swarm.requestReport(tracker.peer, 'moves', {}, { signal }));
  } catch (error) {
    signal.throwIfAborted();
    logger.info("cannot get this host's replica status from the seeder", { peer: tracker.peer, error });
    return undefined;
  }
}

/** Returns this host's private uploads that a seeder is still signing. These snapshots are not pinned yet. */
async function findUploadsBeingSigned(deps: DrainDeps, options: Abortable): Promise<ImageRef[]> {
  const { catalog, signer, trust } = deps;
  const refs: ImageRef[] = [];
  for (const record of await Array.fromAsync(catalog.listRecords(options))) {
    const isUpload = record.dedupScope !== publicScope && isOwnRecord(signer, record) && !isTrusted(trust, record);
    if (isUpload && (await isOfferAccepted(deps, record, options))) refs.push(asImage(record).ref);
  }
  return refs;
}

async function isOfferAccepted({ swarm, logger }: DrainDeps, offer: ImageRecord, options: Abortable): Promise<boolean> {
  const key = imageKeyOf(offer);
  if (!key) return false;
  for (const seeder of swarm.seedersFor(key.ref)) {
    const logFailure = (error: unknown): void =>
      logger.debug('seeder did not respond to an offer', { peer: seeder, error });
    const answer = await swarm.askSeeder(seeder, { kind: 'offer', key, offer }, options).catch(logFailure);
    if (answer?.state === 'working' || answer?.state === 'signed') return true;
  }
  return false;
}
