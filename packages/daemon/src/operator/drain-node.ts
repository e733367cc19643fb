import { imageKeyOf, isGuestView, publicDomain } from '@quarry/content';
import type { ImageCatalog, ImageRecord, Manifest, PackId, PackStore, PeerId } from '@quarry/content';
import { isTrusted, type Trust } from '@quarry/download';
import type { LazyFiles } from '@quarry/files';
import type { Logger, AbortOptions } from '@quarry/runtime';
import type { QuarrySwarm } from '../cluster/quarry-swarm.ts';
import type { SolePack } from '../cluster/find-sole.ts';
import type { AffectedImages, DrainSummary } from '../common/call-types.ts';
import { replicateToSeeder, rankSeeders } from '../images/choose-targets.ts';
import { affectedImages } from '../images/purge-images.ts';
import type { AffectedDeps } from '../images/purge-images.ts';
import { HOST_PIN } from '../images/store-budget.ts';

/** Maximum number of images per round. Short rounds notice earlier what other nodes have taken meanwhile. */
const IMAGES_A_ROUND = 16;

interface DrainNodeDeps extends AffectedDeps {
  readonly store: AffectedDeps['store'] & Pick<PackStore, 'pins'>;
  readonly catalog: ImageCatalog;
  readonly swarm: Pick<
    QuarrySwarm,
    'findSole' | 'members' | 'requestReplica' | 'replicaStatus' | 'seedersFor' | 'askSeeder'
  >;
  readonly trust: Trust;
  readonly lazyFiles: Pick<LazyFiles, 'list'>;
  readonly logger: Logger;
}

export type NodeDrain = ReturnType<typeof createNodeDrain>;

/**
 * Copies to the seeders what only this node has. Other nodes get no copies: they could read images of projects that
 * never ran there. Each round finds these images and asks a seeder to fetch and keep them.
 */
export function createNodeDrain(deps: DrainNodeDeps) {
  const { swarm } = deps;
  /** The node that accepted each manifest, so that the next round does not ask again while it fetches. */
  const takers = new Map<string, PeerId>();
  /** Pairs of manifest and peer that refused, did not answer or failed. Cleared when a drain starts again. */
  const unable = new Set<string>();

  /** Undefined: no seeder takes the image now. */
  const progressOf = async (
    { record, manifest }: Found,
    { signal }: AbortOptions,
  ): Promise<'fetching' | 'complete' | undefined> => {
    if (!isTrusted(deps.trust, record)) return (await isOfferTaken(deps, record, { signal })) ? 'fetching' : undefined;
    const peer = takers.get(manifest.id);
    if (peer === undefined) return undefined;
    const state = await swarm.replicaStatus(peer, manifest.id, { signal }).catch(() => undefined);
    if (state?.kind === 'fetching' || state?.kind === 'complete') return state.kind;
    takers.delete(manifest.id);
    unable.add(`${manifest.id} ${peer}`);
    return undefined;
  };
  const candidates = ({ record, manifest }: Found): PeerId[] =>
    rankSeeders(swarm.members(), record.ref).filter((peer) => !unable.has(`${manifest.id} ${peer}`));
  /** Whether another host takes the image. */
  const handOver = async (image: Found, { signal }: AbortOptions): Promise<boolean> => {
    for (const peer of candidates(image)) {
      if (await replicateToSeeder(deps, peer, image, { signal })) {
        takers.set(image.manifest.id, peer);
        return true;
      }
      unable.add(`${image.manifest.id} ${peer}`);
    }
    return false;
  };

  return {
    /** The images of which this node has chunks that no seeder has. */
    preview: async (options: AbortOptions): Promise<AffectedImages> =>
      affectedImages(
        deps,
        (await findUncopied(deps, options)).unconfirmed.map(({ pack }) => pack),
        options,
      ),
    async round({ isAnew = false, ...options }: AbortOptions & { readonly isAnew?: boolean }): Promise<DrainSummary> {
      const { unconfirmed, found } = await findUncopied(deps, options);
      // other hosts can find a private image only by its hash, so without one it cannot be handed over
      const images = found.filter(({ record }) => record.domain === publicDomain || record.hash !== undefined);
      if (isAnew) unable.clear();
      let [underWay, untaken, requested] = [0, 0, 0];
      const incomplete = new Set(found.flatMap((one) => (images.includes(one) ? [] : one.manifest.packs)));
      for (const image of images) {
        const progress = await progressOf(image, options);
        if (progress === 'complete') continue;
        for (const pack of image.manifest.packs) incomplete.add(pack);
        if (progress === 'fetching') underWay += 1;
        else if (requested === IMAGES_A_ROUND)
          underWay += 1; // its turn comes
        else if (candidates(image).length === 0) untaken += 1;
        else {
          requested += 1;
          if (await handOver(image, options)) underWay += 1;
          else untaken += 1;
        }
      }
      const known = new Set(images.flatMap(({ manifest }) => manifest.packs));
      // The tracker knows only whole segments. Parts of segments are safe when seeders have confirmed all their images.
      const sole = unconfirmed.filter(({ pack }) => incomplete.has(pack) || !known.has(pack));
      const lazyFiles = await deps.lazyFiles.list(options);
      return {
        isSafe: sole.length === 0 && lazyFiles.length === 0,
        lazyFiles,
        solePacks: sole.length,
        soleChunks: sole.reduce((sum, { chunks }) => sum + chunks, 0),
        underWay,
        untaken,
        orphanPacks: sole.filter(({ pack }) => !known.has(pack)).length,
      };
    },
  };
}

/** A seeder stores only signed images on request. It copies an offered image while it checks the offer. */
async function isOfferTaken(
  { swarm, logger }: DrainNodeDeps,
  offer: ImageRecord,
  options: AbortOptions,
): Promise<boolean> {
  const key = imageKeyOf(offer);
  if (!key) return false;
  for (const seeder of swarm.seedersFor(key.ref)) {
    const logFailure = (error: unknown): void =>
      logger.debug('a seeder did not answer an offer', { peer: seeder, error });
    const answer = await swarm.askSeeder(seeder, { kind: 'offer', key, offer }, options).catch(logFailure);
    if (answer?.state === 'working' || answer?.state === 'signed') return true;
  }
  return false;
}

/**
 * The packs that only this host has, and the images that use them. Packs of a guest view do not count, because a seeder
 * can make it again. That would not help a host whose lazy file needs exactly these packs.
 */
async function findUncopied(
  { store, catalog, swarm }: DrainNodeDeps,
  options: AbortOptions,
): Promise<{ readonly unconfirmed: readonly SolePack[]; readonly found: readonly Found[] }> {
  const sole = await swarm.findSole(options);
  const packs = new Set(sole.map(({ pack }) => pack));
  const [found, ofViews] = [new Map<string, Found>(), new Set<PackId>()];
  for await (const record of catalog.listRecords(options)) {
    if (found.has(record.manifest)) continue;
    const manifest = await catalog.findManifest(record.manifest, options);
    if (isGuestView(record.ref)) for (const pack of manifest?.packs ?? []) ofViews.add(pack);
    else if (manifest?.packs.some((pack) => packs.has(pack))) found.set(record.manifest, { record, manifest });
  }
  for (const { manifest } of found.values()) for (const pack of manifest.packs) ofViews.delete(pack);
  for (const [reason, pinned] of await store.pins())
    if (reason.startsWith(HOST_PIN)) for (const pack of pinned) ofViews.delete(pack);
  return { unconfirmed: sole.filter(({ pack }) => !ofViews.has(pack)), found: [...found.values()] };
}

interface Found {
  readonly record: ImageRecord;
  readonly manifest: Manifest;
}
