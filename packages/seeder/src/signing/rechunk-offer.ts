/**
 * Signs an offer whose manifest the seeder must not adopt, by reading only the image data from the hosts and rechunking
 * it. There are two cases:
 * - An offer that predates a new cluster key can reference public packs that this seeder did not create, and that could
 *   contain guesses at the content of future private images.
 * - An offer can borrow packs from a private base image that has since been deleted or signed again.
 */
import { chunkOffset, fullChunkSet, limits, publicScope } from '@quarry/content';
import type { Manifest, PackDescriptor, PackId, PackCache, ReadChunks } from '@quarry/content';
import { createDescriptorCache, dataBytesOf, ingestImage, readCachedImage } from '@quarry/image';
import type { CachedImageDeps } from '@quarry/image';
import { SeederError } from '../seeder-error.ts';
import { createHostReader, readThrough } from './host-reads.ts';
import type { Job, Offer, SignedImage, SigningDeps } from './signing-port.ts';
import { createWaitBudget, withinBudget, type PacedOptions } from './wait-budget.ts';

/** Maximum size of each buffer yielded for a run of zeros. */
const ZERO_BYTES = 2 ** 20;

/**
 * Rechunks the data of an offered manifest, and signs the result if the data matches the origin's hash. None of the
 * offered packs are cached.
 * @throws SeederError SEEDER_OFFER_TIMEOUT, SEEDER_NO_SPACE; the errors of `ingestImage`
 */
export async function rechunkOffer(deps: SigningDeps, job: Job, offer: Offer, offered: Manifest): Promise<SignedImage> {
  const { ref, dedupScope, imageBytes, hash: expectedHash } = job.image;
  await job.space?.reserve(dataBytesOf(offered), { mayEvict: true });
  const { manifest, report } = await withinBudget(deps.clock, job.budget, job, (paced) => {
    const { signal } = paced;
    const cache = openOfferedPacks(deps, { ...job, signal }, offer, offered);
    const bytes = readBytes({ cache, logger: deps.logger, compute: deps.compute }, offered, paced);
    const options = { signal, confirm: job.confirm, discardOnFailure: true };
    return ingestImage(deps, { ref, dedupScope, imageBytes, expectedHash, bytes }, options);
  });
  return { manifest, method: 'offered', newBytes: report.newBytes };
}

/** Yields the entire image in buffers that the caller owns. */
async function* readBytes(deps: CachedImageDeps, manifest: Manifest, { signal, onBytes }: PacedOptions) {
  for await (const { length, bytes } of readCachedImage(deps, manifest, { signal })) {
    for (let leftBytes = length; leftBytes > 0;) {
      const buffer = bytes ? Buffer.from(bytes) : Buffer.alloc(Math.min(leftBytes, ZERO_BYTES));
      leftBytes -= buffer.length;
      onBytes(buffer.length);
      yield buffer;
    }
  }
}

/** Returns a view of the cache in which all offered packs appear to be present. */
function openOfferedPacks(deps: SigningDeps, job: Job, { peer }: Offer, offered: Manifest): CachedImageDeps['cache'] {
  const { cache, swarm, clock } = deps;
  const { signal } = job;
  const requestPack = async (pack: PackId): Promise<PackDescriptor> => {
    const options = { secret: offered.secrets.get(pack), signal };
    const descriptor = (await cache.findPack(pack, { signal })) ?? (await swarm.requestDescriptor(peer, pack, options));
    if (descriptor) return descriptor;
    throw new SeederError('SEEDER_OFFER_TIMEOUT', `the host did not send pack ${pack}`);
  };
  const findPack = createDescriptorCache({ cache: { findPack: requestPack } }, offered, { signal });
  const reading = { signal, budget: createWaitBudget(offered.dedupScope), awaitsSource: true, onBytes() {} };
  const fromHosts = createHostReader({ cache: { findPack }, swarm, clock }, reading);
  const through = readThrough(cache, fromHosts);
  const byDigest = createDigestReader({ cache, findPack, fromCache: through.readChunks, fromHosts });
  const allChunks = fullChunkSet(limits.maxChunksPerPack);
  return {
    ...through,
    findPack,
    readable: () => allChunks,
    readChunks(pack, ...rest) {
      if (offered.secrets.has(pack)) return fromHosts(pack, ...rest);
      return cache.access(pack) ? through.readChunks(pack, ...rest) : byDigest(pack, ...rest);
    },
  };
}

interface DigestSources {
  readonly cache: Pick<PackCache, 'findChunks'>;
  readonly findPack: (pack: PackId) => Promise<PackDescriptor>;
  readonly fromCache: ReadChunks;
  readonly fromHosts: ReadChunks;
}

/**
 * Creates a reader for public packs that the seeder does not know. Their chunks may not exist on any host, so the
 * reader first looks them up by digest in the seeder's own public packs.
 */
function createDigestReader({ cache, findPack, fromCache, fromHosts }: DigestSources): ReadChunks {
  return async (pack, first, count, { into, signal } = {}) => {
    const descriptor = await findPack(pack);
    const digests = descriptor.digests.subarray(first * limits.digestBytes, (first + count) * limits.digestBytes);
    const locations = await cache.findChunks(digests, { scopes: [publicScope], signal });
    const offsetOf = (index: number): number => chunkOffset(descriptor, first + index) - chunkOffset(descriptor, first);
    const result = into ?? new Uint8Array(offsetOf(count));
    for (let index = 0; index < count;) {
      const location = locations[index];
      let end = index + 1;
      while (!location && end < count && !locations[end]) end += 1;
      const bytes = location
        ? await fromCache(location.pack, location.chunk, 1, { signal })
        : await fromHosts(pack, first + index, end - index, { signal });
      result.set(bytes, offsetOf(index));
      index = end;
    }
    return result;
  };
}
