// What Nova alone makes of a sequence of steps. The test compares this model with Nova's own code, too.
import { createCipheriv } from 'node:crypto';

export const MIB = 2 ** 20;

export type Project = 'alice' | 'bob';
export type HostIndex = 0 | 1;

/** Pseudo-random bytes that can be compressed by a quarter. Equal patterns give equal bytes, and pattern 0 gives zeros. */
export interface Extent {
  readonly offset: number;
  readonly bytes: number;
  readonly pattern: number;
}

/** What a guest reads: zeros, overwritten by the extents in their order. */
export interface Content {
  readonly sizeMib: number;
  readonly extents: readonly Extent[];
}

/**
 * Kills a process at the n-th event of a step. If the step has fewer events, no process is killed.
 * - `call`: Nova is about to send a request, to open or rename a file, or to run `qemu-img`.
 * - `file`: a file appears, changes or disappears in `_base`, in `_base/quarry` or in the directory of the instance.
 * - `request`: the API of Nova receives a request.
 * - `end`: Nova has made the disk or uploaded the snapshot, and has not recorded that yet.
 */
export interface Fault {
  /** `fuse` is `quarry fuse`. On a host without that service, the writer is killed instead. */
  readonly victim: 'daemon' | 'writer' | 'fuse' | 'seeder' | 'nova';
  /** Whether Nova waits at a `call` until the victim runs again. Otherwise the victim restarts while Nova continues. */
  readonly isBackAtOnce?: boolean;
  readonly event: 'call' | 'file' | 'request' | 'end';
  readonly n: number;
}

/** Properties of an image that its owner can write. The numbers are those of an image and of an instance. */
export interface Claims {
  readonly name: string;
  readonly base?: number;
  readonly instance?: number;
}

/** Images and instances are numbered in the order of their creation. An image of the operator is public. */
export type Step = {
  readonly fault?: Fault | undefined;
  /** The state of the node in which Nova begins this step. */
  readonly outage?: Outage | undefined;
  /** The comparison after this step does not read lazy files, which would complete them. */
  readonly staysLazy?: boolean;
} & (
  | { do: 'upload'; owner: Project | 'operator'; host: HostIndex; format: Format; content: Content; claims: Claims }
  | { do: 'edit'; image: number; claims: Claims }
  | { do: 'delete'; image: number; host: HostIndex }
  | { do: 'seed'; image: number }
  | { do: 'clean'; host: HostIndex }
  | { do: 'create'; owner: Project; image: number; flavorMib: number; host: HostIndex }
  | { do: 'write'; instance: number; extent: Extent }
  | { do: 'snapshot'; instance: number; name: string }
  | { do: 'shelve'; instance: number }
  | { do: 'unshelve'; instance: number; host: HostIndex; retryHost: HostIndex }
  | { do: 'rebuild'; instance: number; image: number }
  | { do: 'resize'; instance: number; flavorMib: number }
  | { do: 'migrate'; instance: number }
  | { do: 'throttle' }
  | { do: 'operate'; operation: Operation; host: HostIndex }
);
export type StepOf<Name extends Step['do']> = Extract<Step, { do: Name }>;

/** See `operate.ts`. */
export const OPERATIONS = [
  'wipe-host',
  'unmount-host',
  'wipe-seeder',
  'wipe-all',
  'chown',
  'pause-seeder',
  'stop-seeder',
  'drain',
] as const;
export type Operation = (typeof OPERATIONS)[number];

/** See `run-in-outage.ts`. */
export const OUTAGES = [
  'stopped',
  'bad-settings',
  'cannot-start',
  'crashing',
  'frozen',
  'banned',
  'upgrading',
] as const;
export type Outage = (typeof OUTAGES)[number];

/** `compressed` is qcow2 as distributions ship it. */
export const USUAL_FORMATS = ['raw', 'qcow2', 'compressed'] as const;
/** Nova refuses these images: see `encodeImage`. */
export const REFUSED_FORMATS = ['backed', 'data-file', 'qcow2-as-raw', 'raw-as-qcow2', 'nested'] as const;
export type Format = (typeof USUAL_FORMATS)[number] | (typeof REFUSED_FORMATS)[number];

export interface Image {
  readonly owner: Project | 'operator';
  readonly content: Content;
  readonly isDeleted: boolean;
  /** Nova refuses its format. */
  readonly isRefused?: boolean;
}

export interface Instance {
  readonly owner: Project;
  readonly image: number;
  readonly flavorMib: number;
  /** `refused`: the image is larger than the flavor or Nova refuses its format, so the instance has no disk. */
  readonly state: 'active' | 'shelved' | 'refused';
  readonly content: Content;
  /** The image that a shelved instance is stored in. */
  readonly snapshot?: number;
  /** The image was deleted before an unshelve. Nova then flattens the disk, unless the image is still in `_base`. */
  readonly mayBeFlat?: boolean;
}

export interface Model {
  readonly images: readonly Image[];
  readonly instances: readonly Instance[];
}

export const emptyModel: Model = { images: [], instances: [] };

/** Like `list[index]`, but throws if there is no such item. */
export function itemOf<Item>(list: readonly Item[], index: number | undefined): Item {
  const item = list[index ?? -1];
  if (item === undefined) throw new Error(`a list of ${list.length} items has no item ${index}`);
  return item;
}

/** Returns the state after a step. Faults do not change it, because a step that fails is repeated. */
export function applyStep(model: Model, step: Step): Model {
  const { images, instances } = model;
  const without = (image: number | undefined): Image[] =>
    images.map((each, index) => (index === image ? { ...each, isDeleted: true } : each));
  const spawn = (owner: Project, image: number, flavorMib: number): Instance => {
    const { content, isRefused } = itemOf(images, image);
    const { sizeMib, extents } = content;
    const state = isRefused || sizeMib > flavorMib ? 'refused' : 'active';
    return { owner, image, flavorMib, state, content: { sizeMib: flavorMib, extents } };
  };
  if (step.do === 'upload') {
    const isRefused = REFUSED_FORMATS.some((format) => format === step.format);
    return {
      instances,
      images: [...images, { owner: step.owner, content: step.content, isDeleted: false, isRefused }],
    };
  }
  if (step.do === 'delete') return { instances, images: without(step.image) };
  if (step.do === 'create') return { images, instances: [...instances, spawn(step.owner, step.image, step.flavorMib)] };
  if (!('instance' in step) || step.do === 'migrate') return model;

  const instance = itemOf(instances, step.instance);
  const { owner, content } = instance;
  const changed = (change: Partial<Instance>): Instance[] => instances.with(step.instance, { ...instance, ...change });
  const withSnapshot = [...images, { owner, content, isDeleted: false }];
  switch (step.do) {
    case 'write':
      return { images, instances: changed({ content: { ...content, extents: [...content.extents, step.extent] } }) };
    case 'snapshot':
      return { images: withSnapshot, instances };
    case 'shelve':
      return { images: withSnapshot, instances: changed({ state: 'shelved', snapshot: images.length }) };
    case 'unshelve': {
      const mayBeFlat = itemOf(images, instance.image).isDeleted;
      return { images: without(instance.snapshot), instances: changed({ state: 'active', mayBeFlat }) };
    }
    case 'rebuild':
      return { images, instances: instances.with(step.instance, spawn(owner, step.image, instance.flavorMib)) };
    case 'resize': {
      const { flavorMib } = step;
      return { images, instances: changed({ flavorMib, content: { ...content, sizeMib: flavorMib } }) };
    }
  }
}

export function bytesOfExtent({ bytes, pattern }: Extent): Buffer {
  const zeros = Buffer.alloc(bytes);
  if (pattern === 0) return zeros;
  const key = Buffer.alloc(16);
  key.writeUInt32BE(pattern);
  const noise = createCipheriv('aes-128-ctr', key, Buffer.alloc(16)).update(zeros);
  for (let at = 0; at < bytes; at += 4) noise.writeInt32LE(noise.readInt32LE(at) & 0x3f3f3f3f, at);
  return noise;
}

export function bytesOf({ sizeMib, extents }: Content): Buffer {
  const bytes = Buffer.alloc(sizeMib * MIB);
  for (const extent of extents) bytes.set(bytesOfExtent(extent), extent.offset);
  return bytes;
}
