import { imageRef, type ImageKey, type ImageRef, type Origin, type PeerId } from '@quarry/content';
import { createMemoryOrigin } from '@quarry/content/memory';
import type { SignRequest } from '@quarry/download';
import { removeImage } from '@quarry/image';
import type { GlanceListing, GlanceOrigin } from '@quarry/origin';
import { CodedError, createRateLimit, type Clock } from '@quarry/runtime';
import { onTestFinished } from 'vitest';
import { metadataOf } from '../../../origin/src/glance-image.ts';
import { glanceId, glanceMetadata } from '../../../origin/test/support/glance-like.ts';
import { createWatchTable, defaultPolicy, emptyState, type HourSpan, type WatchPolicy } from '../../src/index.ts';
import { createReadAllowances, type AllowanceUse, type WatchState } from '../../src/index.ts';
import type { FindPurge } from '../../src/purged-images.ts';
import { createSeedService, createWatcher, listGlance } from '../../src/watch/index.ts';
import type { SeedServiceDeps, Watcher, WatcherDeps } from '../../src/watch/index.ts';
import { createTestSeeder, type TestSeeder } from '../test-seeder.ts';

interface WatchSettings {
  readonly policy?: WatchPolicy;
  readonly hours?: readonly HourSpan[];
  /** The state saved by a previous process. */
  readonly saved?: WatchState;
  /** Stands in for the file of read allowances. Pass the same object to simulate a restart. */
  readonly allowanceFile?: { uses?: readonly AllowanceUse[] };
  readonly cacheMaxBytes?: number;
  readonly everyMs?: number;
  readonly findPurge?: FindPurge;
  readonly needsReplicaHost?: boolean;
  /** The cluster's seeders. By default, this seeder is the only one. */
  readonly swarm?: WatcherDeps['swarm'];
}

export function seedServiceOf(
  deps: TestSeeder,
  origin: Origin,
  cacheMaxBytes: number,
  glance?: SeedServiceDeps['glance'],
) {
  const tombstoned: string[] = [];
  const delivered = new Set<ImageRef>();
  const seedService = createSeedService({
    ...deps,
    origin,
    glance,
    freeBytes: async () => cacheMaxBytes - deps.cache.usage().cachedBytes,
    isOnHosts: async (ref) => delivered.has(ref),
    rate: createRateLimit(deps.clock, Infinity),
    swarm: { hasTombstone: ({ ref }) => tombstoned.includes(ref) },
    images: {
      publishTombstone: async ({ ref }) => void tombstoned.push(ref),
      forget: (ref, _, which) => removeImage(deps, ref, { which }),
    },
  });
  return { seedService, tombstoned, delivered };
}

/**
 * Creates the watcher of a cluster's only seeder. It has a single read slot, and by default lists its origin only on
 * command.
 */
export function watcherOf(
  deps: TestSeeder & Pick<WatcherDeps, 'lister' | 'seedService' | 'glance'> & Partial<Pick<WatcherDeps, 'onHidden'>>,
  {
    policy = defaultPolicy(30 * 86_400_000),
    hours = [],
    saved = emptyState,
    allowanceFile = {},
    everyMs = 0,
    needsReplicaHost = false,
    swarm,
    findPurge,
  }: WatchSettings,
): Watcher {
  const peer = 'seeder' as PeerId;
  const allowances = createReadAllowances(allowanceFile.uses);
  return createWatcher(
    {
      onHidden() {},
      needsReplicaHost: () => needsReplicaHost,
      ...deps,
      table: createWatchTable(saved, policy, allowances, findPurge),
      file: { async save() {} },
      allowanceFile: {
        async save() {
          allowanceFile.uses = [...(allowanceFile.uses ?? []), ...allowances.takeChanged()];
        },
      },
      self: { peer },
      swarm: swarm ?? {
        seedersFor: () => [peer],
        askSeeder: () => Promise.reject(new Error('there is no other seeder')),
      },
      ...(swarm && { hasPeers: async () => true }),
      labels: { note() {} },
      isPaused: () => false,
      originLimit: () => Infinity,
    },
    { store: 'memory', everyMs, maxConcurrent: 1, hours },
  );
}

export function minuteOfDay(clock: Clock): number {
  const time = new Date(clock.wallMs());
  return time.getHours() * 60 + time.getMinutes();
}

/** Resolves when no image is being read. */
export async function idle(watcher: Watcher): Promise<void> {
  while (watcher.summary().reads.length > 0) await new Promise(setImmediate);
}

/** Creates an in-memory Glance that remembers deletions and counts requests. */
function createGlance() {
  const files = createMemoryOrigin();
  const metadataById = new Map<ImageRef, Record<string, unknown>>();
  const hidden = new Set<ImageRef>();
  const use = { lookups: 0, presences: 0, lists: 0, opened: [] as ImageRef[] };
  /** Each entry of `breaksAfter` truncates one response after that many bytes. */
  const link = { sentBytes: 0, breaksAfter: [] as number[], hasRanges: true, isCorrupt: false };
  const faults: { lookup?: Error; read?: Error; readWaitsFor?: Promise<void>; duringList?: () => Promise<unknown> } =
    {};
  const isShown = (ref: ImageRef): boolean => metadataById.has(ref) && !hidden.has(ref);
  const listingOf = async (ref: ImageRef): Promise<GlanceListing> => {
    if (!isShown(ref)) throw new CodedError('ORIGIN_NOT_FOUND', 'HTTP 404');
    const metadata = metadataOf(metadataById.get(ref), ref);
    const image = {
      ...(await files.describe(ref)),
      dedupScope: metadata.dedupScope,
      isOfUser: metadata.isOfUser,
      format: metadata.format,
    };
    return { metadata, image: metadata.status === 'active' ? image : undefined };
  };
  const api: Origin & Pick<GlanceOrigin, 'showMetadata' | 'presenceOf' | 'listMetadata'> = {
    ...files,
    async *open(image, options) {
      use.opened.push(image.ref);
      await faults.readWaitsFor;
      if (faults.read) throw faults.read;
      const endsAt = link.sentBytes + (link.breaksAfter.shift() ?? Infinity);
      for await (const bytes of files.open(image, options)) {
        const sent = bytes.subarray(0, endsAt - link.sentBytes);
        link.sentBytes += sent.length;
        if (sent.length > 0) yield link.isCorrupt ? sent.map((byte) => ~byte) : sent;
        if (sent.length < bytes.length)
          throw new CodedError('ORIGIN_TRUNCATED', 'the response was truncated', { canRetry: true });
      }
    },
    async describe(ref) {
      const { image } = await listingOf(ref);
      if (!image) throw new CodedError('ORIGIN_FORBIDDEN', 'the image is not active');
      return image;
    },
    canRange: () => link.hasRanges,
    async showMetadata(ref) {
      use.lookups += 1;
      if (faults.lookup) throw faults.lookup;
      return await listingOf(ref);
    },
    async presenceOf(ref) {
      use.presences += 1;
      if (!isShown(ref)) return { kind: hidden.has(ref) ? 'hidden' : 'deleted' };
      const { status, hash, dedupScope } = metadataOf(metadataById.get(ref), ref);
      if (status === 'deactivated' && dedupScope !== 'public') return { kind: 'locked' };
      return { kind: 'present', hash, isPublic: status === 'active' && dedupScope === 'public' };
    },
    async *listMetadata({ visibility } = {}) {
      const shown = metadataById.keys().filter(isShown);
      if (visibility) {
        for (const ref of shown) if (metadataById.get(ref)?.visibility === visibility) yield await listingOf(ref);
        return;
      }
      use.lists += 1;
      for (const ref of shown) yield await listingOf(ref);
      await faults.duringList?.();
    },
  };
  let imageCount = 0;
  return {
    api,
    use,
    link,
    faults,
    hidden,
    /** Adds an image, which is private and owned by project `red` unless `fields` overrides that. */
    add(bytes: Uint8Array, fields: Record<string, unknown> = {}): ImageKey {
      imageCount += 1;
      const ref = imageRef(glanceId(imageCount));
      const metadata = { ...glanceMetadata(ref, bytes), name: 'disk', visibility: 'private', owner: 'red', ...fields };
      files.put(ref, bytes);
      metadataById.set(ref, metadata);
      return { ref, imageBytes: bytes.length, hash: metadataOf(metadata, ref).hash as ImageKey['hash'] };
    },
    change: (ref: ImageRef, fields: Record<string, unknown>) =>
      void metadataById.set(ref, { ...metadataById.get(ref), ...fields }),
    remove: (ref: ImageRef) => void metadataById.delete(ref),
  };
}

/** Starts a seeder that uses an in-memory Glance as its origin. The seeder is closed when the test finishes. */
export async function startGlanceSeeder(
  settingsOf: (clock: Clock) => WatchSettings = () => ({}),
  seeder = createTestSeeder(),
) {
  const glance = createGlance();
  const settings = settingsOf(seeder.clock);
  const { seedService, tombstoned, delivered } = seedServiceOf(
    seeder,
    glance.api,
    settings.cacheMaxBytes ?? Infinity,
    glance.api,
  );
  const lister = listGlance(glance.api, { during: (_, list) => list(() => {}) });
  const foundHidden: ImageRef[] = [];
  const onHidden = (ref: ImageRef): void => void foundHidden.push(ref);
  const watcher = watcherOf({ ...seeder, lister, seedService, glance: glance.api, onHidden }, settings);
  onTestFinished(() => watcher.close());
  await watcher.start();
  const { answer } = watcher;
  if (!answer) throw new Error('expected a seeder with a Glance origin to handle sign requests');
  const { signal } = new AbortController();
  const ask = (request: SignRequest, peer = 'host') => answer(request, { peer: peer as PeerId, signal });
  return { ...seeder, glance, watcher, tombstoned, delivered, foundHidden, ask };
}
