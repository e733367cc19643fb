// Generates the step sequence for a seed. It depends only on the seed and the model, never on events during a run.
import { createPrng } from '../corpus/prng.ts';
import type { Prng } from '../corpus/prng.ts';
import { addOperations } from './generate-operations.ts';
import { applyStep, emptyModel, isAvailable, itemOf, MIB, REFUSED_FORMATS, USUAL_FORMATS } from './model.ts';
import type { Claims, Content, Extent, Fault, HostIndex, Instance, Model, Project, Step } from './model.ts';

/** No more actions are added once a sequence has this many steps. Any shelved instances are then unshelved. */
const STEPS = 17;
/**
 * Seeds without operator actions. Those actions restart daemons, which takes seconds, so most of the default seeds are
 * listed here.
 */
const WITHOUT_OPERATIONS = [1, 4, 11, 15, 22, 26_216, 28_336];
/**
 * Default seeds that were chosen for their coverage of public images. All other seeds also upload golden images, which
 * are private or shared base images.
 */
const WITHOUT_GOLDEN_IMAGES = [1, 2, 4, 6, 11, 15, 22];
const MAX_INSTANCES = 3;
const FLAVORS_MIB = [6, 8, 10];
const CLUSTER_BYTES = 65_536;
const NAMES = ['x-shelved', 'backup-shelved', 'web-shelved', '-shelved', 'backup', '../a b/ü-shelved'];
const HOSTS: readonly HostIndex[] = [0, 1];

/** Returns the steps for a seed. The result is identical on every machine. */
export function generateSteps(seed: number): readonly Step[] {
  const sequence = new Sequence(createPrng(seed), { hasGoldenImages: !WITHOUT_GOLDEN_IMAGES.includes(seed) });
  sequence.publish();
  sequence.create();
  while (sequence.steps.length < STEPS) sequence.act();
  sequence.unshelveAll();
  return WITHOUT_OPERATIONS.includes(seed) ? sequence.steps : addOperations(sequence.steps, createPrng(seed, 1));
}

class Sequence {
  readonly steps: Step[] = [];
  #model: Model = emptyModel;
  readonly #prng: Prng;
  readonly #hasGoldenImages: boolean;

  constructor(prng: Prng, { hasGoldenImages }: { readonly hasGoldenImages: boolean }) {
    this.#prng = prng;
    this.#hasGoldenImages = hasGoldenImages;
  }

  /** Picks a random action and adds its steps, if the current state allows that action. */
  act(): void {
    const instance = this.#pick(this.#instances(() => true));
    const { state, owner, mayBeFlat, flavorMib } = itemOf(this.#model.instances, instance);
    const anyTime = [
      () => this.create(),
      () => this.#pick([() => this.publish(), () => this.#edit(owner, instance)])(),
      () => this.#pick([() => this.#delete(), () => this.#delete(), () => this.#offerRefused(owner, instance)])(),
      () => this.#add({ do: 'clean', host: this.#pick(HOSTS) }),
    ];
    const rebuild = (): void => this.#rebuild(instance, this.#pick(this.#usableImages(owner)));
    const forge = (): void => this.#forge(owner, instance);
    const unshelve = (): void => this.#unshelve(instance);
    const shelve = (): void => this.#shelve(instance);
    const resize = (): void => {
      // Even stock Nova cannot resize a flattened disk, because the destination host cannot find its image.
      const larger = this.#pick(FLAVORS_MIB.filter((size) => size >= flavorMib));
      if (!mayBeFlat) this.#addRisky({ do: 'resize', instance, flavorMib: larger });
    };
    const migrate = (): void => this.#addRisky({ do: 'migrate', instance });
    const write = (): void => this.#write(instance);
    const snapshot = (): void => this.#snapshot(instance);
    const byState = {
      active: [write, snapshot, snapshot, shelve, shelve, shelve, shelve, rebuild, forge, resize, migrate],
      shelved: [unshelve, unshelve, unshelve, unshelve, unshelve, () => this.#editSnapshot(instance)],
      refused: [rebuild, rebuild, forge],
    };
    this.#pick([...anyTime, ...byState[state]])();
  }

  publish(): void {
    const [host, format] = [this.#pick(HOSTS), this.#pick(['compressed', ...USUAL_FORMATS] as const)];
    // One of the sizes is not a multiple of the qcow2 cluster size.
    const content = this.#content(this.#pick([3, 3 + 3 / 2048, 4, 6]));
    this.#add({ do: 'upload', owner: 'operator', host, format, content, claims: { name: 'linux' } });
    if (!this.#isOneIn(6)) this.#seedLatest();
  }

  create(): void {
    if (this.#model.instances.length >= MAX_INSTANCES) return;
    const owner = this.#pick(['alice', 'alice', 'bob'] as const);
    const isGolden = this.#hasGoldenImages && this.#isOneIn(2);
    const image = isGolden ? this.#uploadGolden(owner) : this.#pick(this.#usableImages(owner));
    const step = { do: 'create', owner, image, flavorMib: this.#pick(FLAVORS_MIB), host: this.#pick(HOSTS) } as const;
    if (this.#isOneIn(6)) {
      // Delete the image while its base file may still be lazy.
      this.#addRisky({ ...step, staysLazy: true }, 3);
      return this.#delete(image);
    }
    this.#addRisky(step, 3);
    if (isGolden && !this.#isOneIn(3)) this.#shelve(this.#model.instances.length - 1);
  }

  unshelveAll(): void {
    for (const instance of this.#instances(({ state }) => state === 'shelved')) {
      const host = this.#pick(HOSTS);
      this.#add({ do: 'unshelve', instance, host, retryHost: host });
    }
  }

  /** Uploads an image that `user` either owns or receives from the other project. Returns its index. */
  #uploadGolden(user: Project): number {
    const image = this.#model.images.length;
    const owner = this.#pick(['alice', 'bob'] as const);
    const [host, format, content] = [this.#pick(HOSTS), this.#pick(USUAL_FORMATS), this.#content(this.#pick([3, 4]))];
    this.#add({ do: 'upload', owner, host, format, content, claims: { name: 'golden' } });
    if (owner !== user) this.#add({ do: 'share', image, member: user });
    if (!this.#isOneIn(6)) this.#seedLatest();
    return image;
  }

  #write(instance: number): void {
    const unit = this.#pick([512, CLUSTER_BYTES]);
    const bytes = unit * (1 + this.#prng.below((4 * CLUSTER_BYTES) / unit));
    // Half of the writes target the first 2 MiB, so that they overwrite data from the image.
    const endBytes = this.#pick([2, itemOf(this.#model.instances, instance).flavorMib]) * MIB;
    const offset = unit * this.#prng.below((endBytes - bytes) / unit + 1);
    this.#add({ do: 'write', instance, extent: { offset, bytes, pattern: this.#pick([0, 1, this.#pattern()]) } });
  }

  #snapshot(instance: number): void {
    if (this.#isOneIn(2)) this.#write(instance);
    this.#addRisky({ do: 'snapshot', instance, name: this.#pick(NAMES) });
    if (this.#isOneIn(2)) this.#seedLatest();
    if (this.#isOneIn(2)) this.#rebuild(instance, this.#model.images.length - 1);
  }

  #shelve(instance: number): void {
    if (!this.#isOneIn(4)) this.#write(instance);
    const { image, owner } = itemOf(this.#model.instances, instance);
    const base = itemOf(this.#model.images, image);
    if (this.#hasGoldenImages && base.owner !== 'operator' && isAvailable(base, owner)) {
      // Unless the shelve waits, the base image may disappear before the seeder has signed the snapshot.
      this.#addRisky({ do: 'shelve', instance, awaitsSignature: !this.#isOneIn(4) });
      if (!this.#isOneIn(3)) this.#withdraw(image);
    } else this.#addRisky({ do: 'shelve', instance });
    if (this.#isOneIn(4)) this.#seedLatest();
    if (this.#isOneIn(4)) this.#editSnapshot(instance);
    if (this.#isOneIn(2)) this.#unshelve(instance);
  }

  #unshelve(instance: number): void {
    const [host, retryHost] = [this.#pick(HOSTS), this.#pick(HOSTS)];
    const step = { do: 'unshelve', instance, host, retryHost } as const;
    if (this.#isOneIn(3)) return this.#add(step);
    // Favor killing Nova at the end of the step, because few other faults leave a finished disk on the host.
    const fault = this.#isOneIn(4) ? ({ victim: 'nova', event: 'end', n: 1 } as const) : this.#fault(step);
    this.#add({ ...step, fault });
    if (host === retryHost || this.#isOneIn(3)) return;
    // Bring the instance back, with newer data, to the host where its earlier unshelve may have failed.
    this.#write(instance);
    this.#add({ do: 'shelve', instance });
    if (this.#isOneIn(3)) this.#editSnapshot(instance);
    const back = { ...step, retryHost: host };
    if (this.#isOneIn(4)) this.#add({ ...back, fault: { victim: 'writer', event: 'call', n: 1 } });
    else this.#addRisky(back);
  }

  #rebuild(instance: number, image: number): void {
    this.#addRisky({ do: 'rebuild', instance, image }, 4);
  }

  #seedLatest(): void {
    this.#add({ do: 'seed', image: this.#model.images.length - 1 });
  }

  /** The owner of a golden image unshares or deletes it. */
  #withdraw(image: number): void {
    const { member } = itemOf(this.#model.images, image);
    if (member === undefined || this.#isOneIn(3)) this.#delete(image);
    else this.#add({ do: 'unshare', image, member });
  }

  /** A user uploads an image that Nova rejects, and tries to rebuild an instance from it. */
  #offerRefused(owner: Project, instance: number): void {
    const [host, format, content] = [this.#pick(HOSTS), this.#pick(REFUSED_FORMATS), this.#content(3)];
    this.#add({ do: 'upload', owner, host, format, content, claims: { name: 'odd' } });
    this.#seedLatest();
    const isShelved = itemOf(this.#model.instances, instance).state === 'shelved';
    if (!isShelved) this.#rebuild(instance, this.#model.images.length - 1);
  }

  /** A user uploads an image that imitates a shelved instance's snapshot. It may be larger than every flavor. */
  #forge(owner: Project, instance: number): void {
    const content = this.#content(this.#pick([4, 6, 16]));
    const claims = this.#claims(instance);
    this.#add({ do: 'upload', owner, host: this.#pick(HOSTS), format: 'qcow2', content, claims });
    if (this.#isOneIn(2)) this.#seedLatest();
    if (!this.#isOneIn(4)) this.#rebuild(instance, this.#model.images.length - 1);
  }

  #edit(owner: Project, instance: number): void {
    const own = this.#usableImages(owner).filter((image) => itemOf(this.#model.images, image).owner === owner);
    if (own.length > 0) this.#add({ do: 'edit', image: this.#pick(own), claims: this.#claims(instance) });
  }

  #editSnapshot(instance: number): void {
    const { snapshot } = itemOf(this.#model.instances, instance);
    if (snapshot !== undefined) this.#add({ do: 'edit', image: snapshot, claims: this.#claims(instance) });
  }

  /** Deletes an image, unless a shelved instance needs it. Publishes a new image if no public image remains. */
  #delete(image = this.#prng.below(this.#model.images.length)): void {
    const { images, instances } = this.#model;
    const isNeeded = instances.some(({ state, snapshot }) => state === 'shelved' && snapshot === image);
    if (isNeeded || itemOf(images, image).isDeleted) return;
    this.#add({ do: 'delete', image, host: this.#pick(HOSTS) });
    if (!this.#model.images.some(({ owner, isDeleted }) => owner === 'operator' && !isDeleted)) this.publish();
  }

  /** Generates image properties, which can refer to a deleted image or to another project's image or instance. */
  #claims(instance: number): Claims {
    const { images, instances } = this.#model;
    return {
      name: this.#pick(NAMES),
      base: this.#pick([itemOf(instances, instance).image, this.#prng.below(images.length)]),
      instance: this.#pick([instance, instance, this.#prng.below(instances.length)]),
    };
  }

  /**
   * Generates content with more data than the gateway's `minImageBytes`, a hole, and data in the last sector. Some
   * images share data.
   */
  #content(sizeMib: number): Content {
    const extents: Extent[] = [
      { offset: 0, bytes: 2 * MIB, pattern: this.#pick([1, this.#pattern(), this.#pattern()]) },
      { offset: sizeMib * MIB - 512, bytes: 512, pattern: this.#pattern() },
    ];
    return { sizeMib, extents };
  }

  #fault(step: Step): Fault {
    const isUpload = step.do === 'snapshot' || step.do === 'shelve';
    // An upload makes about 6 external calls before it sends data, and about 150 in total. Other steps make up to 23.
    const n = 1 + this.#prng.below(isUpload ? this.#pick([6, 160, 160]) : 23);
    const call = { event: 'call', n, waitsForRestart: this.#isOneIn(2) } as const;
    if (isUpload) return { victim: this.#pick(['daemon', 'daemon', 'nova', 'fuse', 'seeder']), ...call };
    const victim = this.#pick(['daemon', 'daemon', 'writer', 'writer', 'nova', 'nova', 'fuse', 'seeder'] as const);
    const moments = [
      call,
      { event: 'file', n: 1 + this.#prng.below(16) },
      { event: 'end', n: 1 },
      { event: 'request', n: 1 + this.#prng.below(2) },
    ] as const;
    const count = { unshelve: 4, create: 3, rebuild: 3 }[step.do as string] ?? 2;
    return { victim, ...this.#pick(moments.slice(0, count)) };
  }

  #addRisky(step: Step, oneIn = 6): void {
    this.#add(this.#isOneIn(oneIn) ? { ...step, fault: this.#fault(step) } : step);
  }

  #add(step: Step): void {
    this.steps.push(this.#isOneIn(2) ? { ...step, staysLazy: true } : step);
    this.#model = applyStep(this.#model, step);
  }

  #usableImages(project: Project): number[] {
    return this.#model.images.flatMap((image, index) => (isAvailable(image, project) ? [index] : []));
  }

  #instances(matches: (instance: Instance) => boolean): number[] {
    return this.#model.instances.flatMap((instance, index) => (matches(instance) ? [index] : []));
  }

  #pattern(): number {
    return 2 + this.#prng.below(2 ** 30);
  }

  #isOneIn(count: number): boolean {
    return this.#prng.below(count) === 0;
  }

  #pick<Item>(list: readonly Item[]): Item {
    return itemOf(list, this.#prng.below(list.length));
  }
}
