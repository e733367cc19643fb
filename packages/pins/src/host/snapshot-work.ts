/**
 * The work of the pin of a shelved snapshot. A copy is what an unshelve reads, so that it works without a seeder:
 * Glance's file and its raw image, each with its record and its chunks. The public chunks belong to base images. All
 * copies on a host share them, and they stay when Glance deletes the base image.
 */
import { imageKeyOf } from '@quarry/content';
import type { Manifest, PackId, PackReference } from '@quarry/content';
import { addPublicPacks, listImage, type FoundManifest } from '@quarry/download';
import { createSemaphore, messageOf } from '@quarry/runtime';
import type { Abortable } from '@quarry/runtime';
import { keepsBase } from '../pin.ts';
import { createReplicaPolicy, createPace } from './replica-policy.ts';
import { packSizesOf, progressOf, sumOf, unionOf } from './decide-space.ts';
import { findNeeds, findPinned, type NeededImage } from './describe-pinned.ts';
import { fillBase, readBaseAhead, type BaseDeps, type BasePolicy } from './fill-base.ts';
import { fetchMissing, MAX_DESCRIBED, type FillPolicy } from './fill-work.ts';
import { keyOfPin, type SavedPin } from './pin-table.ts';
import type { PinJob, PinWork } from './pin-work.ts';
import { createRawImageSearch, type RawImageSearch, type RawImageSearchDeps } from './raw-image-search.ts';
import { unpackRawImage } from './unpack-raw-image.ts';

export type SnapshotDeps = BaseDeps &
  RawImageSearchDeps & {
    /** The speed of this host's link. Undefined: unknown. */
    readonly linkBytesPerSecond?: number | undefined;
  };

/** The speed of the work with Nova's base files, and with compressed snapshots. Guests use the same disk. */
const DISK_BYTES_PER_SECOND = 128 * 2 ** 20;
/** Maximum time for which a pin stays `filling` for its raw image, or for a pass. The second copy waits meanwhile. */
const MAX_WAIT_MS = 30_000;

/**
 * Laws:
 * - The private chunks of the file alone spare the store. So a pin that cannot get the raw image or the base image
 *   is complete with a remark, and tries again later.
 * - The records and the chunks of a complete pin survive a power failure.
 */
export class SnapshotWork implements PinWork {
  readonly #deps: SnapshotDeps;
  readonly #policy: FillPolicy;
  readonly #basePolicy: BasePolicy;
  readonly #findRawImage: RawImageSearch;
  readonly #describing = createSemaphore(MAX_DESCRIBED);
  /** Keeps the descriptors of public packs in a full cache. By the key of the pin, then by the manifest's id. */
  readonly #references = new Map<string, Map<string, PackReference>>();

  constructor(deps: SnapshotDeps) {
    this.#deps = deps;
    const { pace, ...policy } = createReplicaPolicy(deps.clock, deps.linkBytesPerSecond);
    this.#policy = policy;
    const diskPace = createPace(deps.clock, DISK_BYTES_PER_SECOND);
    // The pin of a new snapshot must not wait behind the long copy of another one.
    this.#basePolicy = { downloading: createSemaphore(1), pace, diskPace };
    this.#findRawImage = createRawImageSearch(deps);
  }

  async complete(job: PinJob): Promise<string | undefined> {
    const { signal } = job;
    // After a restart, all pins are checked again. They should not all read their base files at once.
    const isNew = job.savedPacks().length === 0;
    const file = await this.#describe(() => findPinned(this.#deps, job), { signal });
    if (!job.isComplete) await this.#pin(job, file, []);
    await fetchMissing(this.#deps, file, this.#policy, { signal });
    let remark: string | undefined;
    const noteLack = (lack: string) => (error: unknown) => {
      signal.throwIfAborted();
      if (remark === undefined) job.repeatLater();
      remark ??= `this copy lacks ${lack}: ${messageOf(error)}`;
    };
    const rawImage = await this.#copyRawImage(job, file).catch(
      noteLack('the raw image, so a fast unshelve needs a seeder'),
    );
    const { baseImage } = job.pin;
    const ahead = { pace: this.#basePolicy.diskPace, waitMs: MAX_WAIT_MS, signal };
    if (baseImage && isNew) await readBaseAhead(this.#deps, baseImage, ahead);
    await this.#copyBase(job, rawImage ? [file, rawImage] : [file]).catch(noteLack('blocks of its base image'));
    await this.#deps.cache.sync();
    return remark;
  }

  async cleanUp({ pin }: SavedPin): Promise<void> {
    const key = keyOfPin(pin);
    for (const reference of this.#references.get(key)?.values() ?? []) reference.release();
    this.#references.delete(key);
  }

  /** Rejects with the reason why this host cannot have the whole raw image now. */
  async #copyRawImage(job: PinJob, file: NeededImage): Promise<NeededImage> {
    const { signal } = job;
    const waitMs = job.isComplete ? Infinity : MAX_WAIT_MS;
    const found = await this.#findRawImage(file.found.record, { waitMs, signal });
    const rawImage = await this.#describe(async () => found, { signal });
    await this.#pin(job, rawImage, [file]);
    const { diskPace: pace } = this.#basePolicy;
    await unpackRawImage(this.#deps, { file, rawImage }, { pace, signal }).catch((error: unknown) => {
      signal.throwIfAborted();
      this.#deps.logger.debug('cannot unpack a raw image, so it comes from other hosts', {
        image: job.pin.image,
        error,
      });
    });

    // The seeder may have evicted the raw image. A wait for a source would delay all other copies of this host.
    const lost = new AbortController();
    const reportNoSource = (): void => lost.abort(new Error('no host or seeder has its chunks'));
    const impatient = { ...this.#deps, swarm: { ...this.#deps.swarm, reportNoSource } };
    try {
      await fetchMissing(impatient, rawImage, this.#policy, { signal: AbortSignal.any([signal, lost.signal]) });
    } finally {
      if (lost.signal.aborted) await this.#requestRawImage(file, { signal });
    }
    return rawImage;
  }

  /** The seeder takes the file from this host, and converts it again. */
  async #requestRawImage({ found: { record } }: NeededImage, options: Abortable): Promise<void> {
    const { swarm } = this.#deps;
    const key = imageKeyOf(record);
    const [seeder] = swarm.seedersFor(record.ref);
    if (key && seeder) await swarm.askSeeder(seeder, { kind: 'replica', key }, options);
  }

  /** Rejects with the reason why this host cannot have all public chunks of these forms now. */
  async #copyBase(job: PinJob, forms: readonly NeededImage[]): Promise<void> {
    const { pin, signal } = job;
    const { cache } = this.#deps;
    const packs = [...new Set(forms.flatMap(({ found }) => publicPacksOf(found.manifest)))];
    if (!packs.every((pack) => cache.present(pack))) throw new Error('no host has sent their digests');
    const describe = ({ found }: NeededImage): Promise<NeededImage> =>
      this.#describing.run(() => findNeeds(this.#deps, found, publicPacksOf(found.manifest), { signal }), { signal });
    const needs = unionOf(await Promise.all(forms.map(describe)));
    const capacity = await job.readCapacity();
    if (capacity.isVacating) throw new Error('this host is drained, or its cache disk fails');
    if (!keepsBase(sumOf(packSizesOf(needs).values()), capacity.capacityWithBasesBytes))
      throw new Error('they would take more than half of the room for copies. Raise cache.maxBytes');
    await job.save([...new Set([...job.savedPacks(), ...packs])]);
    await fillBase(this.#deps, { snapshot: pin.image, baseImage: pin.baseImage, needs }, this.#basePolicy, { signal });
    // A full cache evicts pinned packs by their last use, and each pin ends with its packs. So the shared ones go last.
    cache.reference(packs).release();
  }

  #describe(find: () => Promise<FoundManifest>, options: Abortable): Promise<NeededImage> {
    return this.#describing.run(async () => {
      const found = await find();
      return await findNeeds(this.#deps, found, [...found.manifest.secrets.keys()], options);
    }, options);
  }

  /** Adds one form of the snapshot to the pin. @throws PinError PIN_REFUSED; as `listImage` */
  async #pin(job: PinJob, added: NeededImage, earlier: readonly NeededImage[]): Promise<void> {
    const { signal } = job;
    const { cache } = this.#deps;
    const { manifest } = added.found;
    const needs = unionOf([...earlier, added]);
    await job.reserve(needs);
    job.showProgress(() => progressOf(needs, (pack) => cache.present(pack)));
    await listImage(this.#deps, added.found, { isDurable: true, signal });
    // An earlier attempt may have pinned the raw image, which must stay while this attempt checks the file.
    await job.save([...new Set([...job.savedPacks(), ...needs.chunks.keys()])]);

    const key = keyOfPin(job.pin);
    const references = this.#references.get(key) ?? new Map<string, PackReference>();
    this.#references.set(key, references);
    if (!references.has(manifest.id))
      references.set(manifest.id, cache.reference(publicPacksOf(manifest), { keepsOnlyDescriptors: true }));
    await addPublicPacks(this.#deps, manifest, { signal });
  }
}

function publicPacksOf({ packs, secrets }: Manifest): readonly PackId[] {
  return packs.filter((pack) => !secrets.has(pack));
}
