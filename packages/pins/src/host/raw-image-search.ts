/** Finds the raw image of a pinned snapshot. A seeder signs the raw image some time after the snapshot, if at all. */
import { imageKeyOf, isOfImage, possibleRawImageRef } from '@quarry/content';
import type { ImageKey, ImageRecord, PeerId } from '@quarry/content';
import { findRawImage, usableRecords } from '@quarry/download';
import type { FoundManifest, ManifestDeps, SeederCalls, SignAnswer, SignRequest } from '@quarry/download';
import { backoffMs, createSemaphore, errorCode, type Abortable } from '@quarry/runtime';

export type RawImageSearchDeps = ManifestDeps & { readonly swarm: Pick<SeederCalls, 'seedersFor' | 'askSeeder'> };

/**
 * Finds the raw image for a snapshot's image record. Waits up to `waitMs` while a seeder builds it, and rejects with
 * the reason if it is still unavailable. Unlike a download, this search never asks a seeder to read from the Glance
 * store.
 */
export type RawImageSearch = (
  record: ImageRecord,
  options: Abortable & { readonly waitMs: number },
) => Promise<FoundManifest>;

/** Polling backs off exponentially, because each poll can cost the seeder a request to Glance. */
const FIRST_PAUSE_MS = 200;
const MAX_PAUSE_MS = 10_000;
/** Maximum number of concurrent polls. At startup, every pin without a raw image starts polling. */
const MAX_POLLS = 4;

export function createRawImageSearch(deps: RawImageSearchDeps): RawImageSearch {
  const { clock } = deps;
  const polling = createSemaphore(MAX_POLLS);
  return async (record, { waitMs, signal }) => {
    const key = imageKeyOf(record);
    if (!key) throw new Error('the snapshot has no hash in Glance');
    const local = await findLocalRawImage(deps, key);
    if (local) return local;

    const untilMs = clock.now() + waitMs;
    const find = () => findRawImage(deps, { ...key, dedupScope: record.dedupScope }, { searchMs: 0, signal });
    let mayRequest = true;
    const poll = async (): Promise<FoundManifest | 'working' | undefined> => {
      const found = await find();
      if (found) return found;
      const seeders = await groupSeeders(deps, key, { signal });
      if (seeders.has('working')) return 'working';
      const [signer] = seeders.get('signed') ?? [];
      if (!signer) return undefined;
      const finished = await find(); // the seeder may have signed the raw image since the first search
      if (finished || !mayRequest) return finished;
      mayRequest = false;
      // A seeder that has evicted the snapshot needs an offer before it builds the raw image, because it must fetch the
      // chunks from hosts.
      await askSeeder(deps, signer, { kind: 'offer', key }, { signal });
      return 'working';
    };
    for (let polls = 0; ; polls += 1) {
      const outcome = await polling.run(poll, { signal });
      if (outcome === undefined) throw new Error('no seeder has built the raw image');
      if (outcome !== 'working') return outcome;
      const pauseMs = backoffMs(polls, FIRST_PAUSE_MS, MAX_PAUSE_MS);
      if (clock.now() + pauseMs > untilMs) throw new Error('a seeder is still building the raw image');
      await clock.sleep(pauseMs, { signal });
    }
  };
}

async function findLocalRawImage(
  { catalog, trust }: RawImageSearchDeps,
  key: ImageKey,
): Promise<FoundManifest | undefined> {
  const ref = possibleRawImageRef(key.ref);
  const record = ref && usableRecords(await catalog.findRecords(ref), trust, { ref }).find(isOfImage(key));
  const manifest = record && (await catalog.findManifest(record.manifest));
  return record && manifest && { record, manifest };
}

/** Groups the connected seeders by the signing state that each reports for the snapshot. */
async function groupSeeders(deps: RawImageSearchDeps, key: ImageKey, options: Abortable) {
  const seeders = deps.swarm.seedersFor(key.ref);
  const states = await Promise.all(seeders.map((seeder) => askSeeder(deps, seeder, { kind: 'follow', key }, options)));
  return Map.groupBy(seeders, (_, index) => states[index]);
}

/** Resolves to the signing state that the seeder reports, or to undefined if it does not respond. */
async function askSeeder(
  { swarm, logger }: RawImageSearchDeps,
  peer: PeerId,
  request: SignRequest,
  { signal }: Abortable,
): Promise<SignAnswer['state'] | undefined> {
  try {
    return (await swarm.askSeeder(peer, request, { signal })).state;
  } catch (error) {
    signal.throwIfAborted();
    logger.debug('a seeder did not respond to a raw image request', {
      image: request.key.ref,
      peer,
      code: errorCode(error),
    });
    return undefined;
  }
}
