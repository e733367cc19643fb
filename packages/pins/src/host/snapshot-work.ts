/**
 * Downloads replicas of shelved snapshots. A replica contains everything that an unshelve reads, so that no seeder is
 * needed: the image record and chunks of both the Glance file and its raw image. A snapshot's public and borrowed
 * chunks come from its base images. They are shared by all replicas on a host, and are retained even if a base image is
 * deleted from Glance.
 */
import { imageKeyOf, ownPacksOf, sharedPacksOf } from '@quarry/content';
import type { PackReference } from '@quarry/content';
import { addSharedPacks, addToCatalog, type FoundManifest } from '@quarry/download';
import { createSemaphore, messageOf } from '@quarry/runtime';
import type { Abortable } from '@quarry/runtime';
import { keepsBase } from '../pin.ts';
import { createReplicaPolicy, createPace } from './replica-policy.ts';
import { packSizesOf, progressOf, sumOf, unionOf } from './decide-space.ts';
import { findNeeds, findPinned, type NeededImage } from './describe-pinned.ts';
import { fillBase, listPrivateBase, listPublicBase, type BaseDeps, type BasePolicy } from './fill-base.ts';
import { fetchMissing, MAX_DESCRIBED, type FillPolicy } from './fill-work.ts';
import { keyOfPin, type SavedPin } from './pin-table.ts';
import type { PinJob, PinWork } from './pin-work.ts';
import { createRawImageSearch, type RawImageSearch, type RawImageSearchDeps } from './raw-image-search.ts';
import { unpackRawImage } from './unpack-raw-image.ts';

export type SnapshotDeps = BaseDeps &
  RawImageSearchDeps & {
    /** The speed of this host's network link, or undefined if it is unknown. */
    readonly linkBytesPerSecond?: number | undefined;
  };

/** Rate limit for reading Nova's base files and unpacking compressed snapshots, because guests use the same disk. */
const DISK_BYTES_PER_SECOND = 128 * 2 ** 20;
/** Maximum time that a pin stays `filling` while it waits for its raw image. The second replica cannot start meanwhile. */
const MAX_WAIT_MS = 30_000;

/**
 * Invariants:
 * - A pin that cannot obtain the raw image or the base image is reported as complete but partial, and retries later.
 *   The Glance file's own packs are enough to avoid reading the snapshot from the Glance store, as long as some host
 *   has the chunks of its base image.
 * - The records and chunks of a complete pin survive a power failure.
 */
export class SnapshotWork implements PinWork {
  readonly #deps: SnapshotDeps;
  readonly #policy: FillPolicy;
  readonly #basePolicy: BasePolicy;
  readonly #findRawImage: RawImageSearch;
  readonly #describing = createSemaphore(MAX_DESCRIBED);
  /**
   * References that keep a full cache from evicting the descriptors of shared packs. Keyed by pin, then by manifest ID.
   */
  readonly #references = new Map<string, Map<string, PackReference>>();

  constructor(deps: SnapshotDeps) {
    this.#deps = deps;
    const { pace, ...policy } = createReplicaPolicy(deps.clock, deps.linkBytesPerSecond);
    this.#policy = policy;
    const diskPace = createPace(deps.clock, DISK_BYTES_PER_SECOND);
    // Base images have their own queue, so that a new snapshot's pin is not blocked by the slow replication of another.
    this.#basePolicy = { downloading: createSemaphore(1), pace, diskPace };
    this.#findRawImage = createRawImageSearch(deps);
  }

  async complete(job: PinJob): Promise<string | undefined> {
    const { signal } = job;
    const file = await this.#describe(() => findPinned(this.#deps, job), { signal });
    const borrowed = await this.#protectBorrowed(job, file);
    return await this.#fill(job, file).finally(() => borrowed?.release());
  }

  /**
   * No seeder is guaranteed to keep borrowed chunks, so they are protected from eviction until they are pinned. A base
   * image that is too large to be pinned is not protected, because it would displace other replicas.
   */
  async #protectBorrowed(job: PinJob, { found: { manifest } }: NeededImage): Promise<PackReference | undefined> {
    const { cache } = this.#deps;
    if (!manifest.privateBase) return undefined;
    const { packs } = manifest.privateBase;
    const chunkCount = sumOf(Array.from(packs, (pack) => cache.present(pack)?.chunkCount ?? 0));
    const { capacityWithBasesBytes } = await job.readCapacity();
    return keepsBase(chunkCount * manifest.chunker.meanBytes, capacityWithBasesBytes)
      ? cache.reference(packs)
      : undefined;
  }

  async #fill(job: PinJob, file: NeededImage): Promise<string | undefined> {
    const { signal } = job;
    if (!job.isComplete) await this.#pin(job, file, []);
    await fetchMissing(this.#deps, file, this.#policy, { signal });
    let partialReason: string | undefined;
    const noteMissing = (missing: string) => (error: unknown) => {
      signal.throwIfAborted();
      if (partialReason === undefined) job.repeatLater();
      partialReason ??= `this replica is missing ${missing}: ${messageOf(error)}`;
    };
    const rawImage = await this.#copyRawImage(job, file).catch(
      noteMissing('the raw image, so a fast unshelve needs a seeder'),
    );
    await this.#copyBase(job, rawImage ? [file, rawImage] : [file]).catch(noteMissing('blocks of its base image'));
    await this.#deps.cache.sync();
    return partialReason;
  }

  async cleanUp({ pin }: SavedPin): Promise<void> {
    const key = keyOfPin(pin);
    for (const reference of this.#references.get(key)?.values() ?? []) reference.release();
    this.#references.delete(key);
  }

  /**
   * Pins and fetches the snapshot's raw image. Rejects with the reason if this host cannot currently obtain all of it.
   */
  async #copyRawImage(job: PinJob, file: NeededImage): Promise<NeededImage> {
    const { signal } = job;
    const waitMs = job.isComplete ? Infinity : MAX_WAIT_MS;
    const found = await this.#findRawImage(file.found.record, { waitMs, signal });
    const rawImage = await this.#describe(async () => found, { signal });
    await this.#pin(job, rawImage, [file]);
    const { diskPace: pace } = this.#basePolicy;
    await unpackRawImage(this.#deps, { file, rawImage }, { pace, signal }).catch((error: unknown) => {
      signal.throwIfAborted();
      this.#deps.logger.debug('cannot unpack a raw image locally; fetching it from other hosts', {
        image: job.pin.image,
        error,
      });
    });

    // Fail immediately if there is no source. The seeder may have evicted the raw image, and waiting would delay all
    // other replicas on this host.
    const lost = new AbortController();
    const reportNoSource = (): void => lost.abort(new Error('no host or seeder has its chunks'));
    const failFastDeps = { ...this.#deps, swarm: { ...this.#deps.swarm, reportNoSource } };
    try {
      await fetchMissing(failFastDeps, rawImage, this.#policy, { signal: AbortSignal.any([signal, lost.signal]) });
    } finally {
      if (lost.signal.aborted) await this.#requestRawImage(file, { signal });
    }
    return rawImage;
  }

  /** Asks the seeder to fetch the snapshot file from this host and convert it to a raw image again. */
  async #requestRawImage({ found: { record } }: NeededImage, options: Abortable): Promise<void> {
    const { swarm } = this.#deps;
    const key = imageKeyOf(record);
    const [seeder] = swarm.seedersFor(record.ref);
    if (key && seeder) await swarm.askSeeder(seeder, { kind: 'replica', key }, options);
  }

  /**
   * Pins and fetches the shared chunks of the snapshot's forms (file and raw image). Rejects with the reason if this
   * host cannot currently obtain all of them.
   */
  async #copyBase(job: PinJob, forms: readonly NeededImage[]): Promise<void> {
    const { pin, signal } = job;
    const { cache } = this.#deps;
    const packs = [...new Set(forms.flatMap(({ found }) => sharedPacksOf(found.manifest)))];
    if (!packs.every((pack) => cache.present(pack))) throw new Error('no host has sent their digests');
    const describe = ({ found }: NeededImage): Promise<NeededImage> =>
      this.#describing.run(() => findNeeds(this.#deps, found, sharedPacksOf(found.manifest), { signal }), { signal });
    const needs = unionOf(await Promise.all(forms.map(describe)));
    const capacity = await job.readCapacity();
    if (capacity.isVacating) throw new Error('this host is draining, or its cache disk is failing');
    if (!keepsBase(sumOf(packSizesOf(needs).values()), capacity.capacityWithBasesBytes))
      throw new Error('they would use more than half of the replica capacity. Raise cache.maxBytes');
    await job.save([...new Set([...job.savedPacks(), ...packs])]);
    const privateBase = forms[0]?.found.manifest.privateBase;
    const fits = (bytes: number): boolean => keepsBase(bytes, capacity.capacityWithBasesBytes);
    const bases = [
      pin.baseImage && needs.chunks.size > 0 ? await listPublicBase(this.#deps, pin.baseImage, { signal }) : undefined,
      privateBase && (await listPrivateBase(this.#deps, privateBase.key, { fits, signal })),
    ].filter((base) => base !== undefined);
    await fillBase(this.#deps, { snapshot: pin.image, bases, needs }, this.#basePolicy, { signal });
    // Mark the shared packs as recently used so that they are evicted last. A full cache evicts pinned packs in LRU
    // order, and evicting a pack removes every pin that depends on it.
    cache.reference(packs).release();
  }

  #describe(find: () => Promise<FoundManifest>, options: Abortable): Promise<NeededImage> {
    return this.#describing.run(async () => {
      const found = await find();
      return await findNeeds(this.#deps, found, ownPacksOf(found.manifest), options);
    }, options);
  }

  /**
   * Adds one form of the snapshot (file or raw image) to the pin.
   * @throws PinError PIN_REFUSED; the errors of `addToCatalog`
   */
  async #pin(job: PinJob, added: NeededImage, earlier: readonly NeededImage[]): Promise<void> {
    const { signal } = job;
    const { cache } = this.#deps;
    const { manifest } = added.found;
    const needs = unionOf([...earlier, added]);
    await job.reserve(needs);
    job.showProgress(() => progressOf(needs, (pack) => cache.present(pack)));
    await addToCatalog(this.#deps, added.found, { isDurable: true, signal });
    // An earlier attempt may have pinned the raw image, which must stay pinned while this attempt checks the file.
    await job.save([...new Set([...job.savedPacks(), ...needs.chunks.keys()])]);

    const key = keyOfPin(job.pin);
    const references = this.#references.get(key) ?? new Map<string, PackReference>();
    this.#references.set(key, references);
    if (!references.has(manifest.id))
      references.set(manifest.id, cache.reference(sharedPacksOf(manifest), { keepsOnlyDescriptors: true }));
    await addSharedPacks(this.#deps, manifest, { signal });
  }
}
