// A model of how stock Nova responds to a sequence of steps. The test also checks this model against Nova's own code.
import { createCipheriv } from 'node:crypto';

export const MIB = 2 ** 20;

export type Project = 'alice' | 'bob';
export type HostIndex = 0 | 1;

/**
 * A range of pseudo-random bytes that compress by 25%. The same pattern always produces the same bytes, and pattern 0
 * produces zeros.
 */
export interface Extent {
  readonly offset: number;
  readonly bytes: number;
  readonly pattern: number;
  /** If set, the bytes repeat with this period. */
  readonly periodBytes?: number;
}

/** Guest-visible disk contents: zeros, overwritten by the extents in order. */
export interface Content {
  readonly sizeMib: number;
  readonly extents: readonly Extent[];
}

/**
 * Kills a process at the nth event of a step. If the step has fewer events, no process is killed. The events are:
 * - `call`: Nova is about to send a request, open or rename a file, or run `qemu-img`.
 * - `file`: a file is created, modified or deleted in `_base`, `_base/quarry` or the instance directory.
 * - `request`: the Nova API receives a request.
 * - `end`: Nova has created the disk or uploaded the snapshot, but has not recorded the result yet.
 */
export interface Fault {
  /** `fuse` is the FUSE server. On a host that does not run one, the disk writer is killed instead. */
  readonly victim: 'daemon' | 'writer' | 'fuse' | 'seeder' | 'nova';
  /**
   * If true, Nova pauses at a `call` event until the victim has restarted. Otherwise Nova continues during the restart.
   */
  readonly waitsForRestart?: boolean;
  readonly event: 'call' | 'file' | 'request' | 'end';
  readonly n: number;
}

/** Image properties that the image's owner can set. `base` and `instance` are indexes into the model. */
export interface Claims {
  readonly name: string;
  readonly base?: number;
  readonly instance?: number;
}

/** One step of a sequence. Images and instances are numbered in creation order. The operator's images are public. */
export type Step = {
  readonly fault?: Fault | undefined;
  /** The node outage that is in effect when Nova starts this step. */
  readonly outage?: Outage | undefined;
  /** If true, the comparison after this step skips lazy files, because reading them would complete them. */
  readonly staysLazy?: boolean;
} & (
  | { do: 'upload'; owner: Project | 'operator'; host: HostIndex; format: Format; content: Content; claims: Claims }
  | { do: 'edit'; image: number; claims: Claims }
  | { do: 'delete'; image: number; host: HostIndex }
  | { do: 'share'; image: number; member: Project }
  | { do: 'unshare'; image: number; member: Project }
  | { do: 'seed'; image: number }
  | { do: 'clean'; host: HostIndex }
  | { do: 'create'; owner: Project; image: number; flavorMib: number; host: HostIndex }
  | { do: 'write'; instance: number; extent: Extent }
  | { do: 'snapshot'; instance: number; name: string }
  | { do: 'shelve'; instance: number; awaitsSignature?: boolean }
  | { do: 'unshelve'; instance: number; host: HostIndex; retryHost: HostIndex }
  | { do: 'rebuild'; instance: number; image: number }
  | { do: 'resize'; instance: number; flavorMib: number }
  | { do: 'migrate'; instance: number }
  | { do: 'throttle' }
  | { do: 'operate'; operation: Operation; host: HostIndex }
);
export type StepOf<Name extends Step['do']> = Extract<Step, { do: Name }>;

/** Operator actions, implemented in `operate.ts`. */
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

/** Kinds of node outage, implemented in `run-in-outage.ts`. */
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

/** `compressed` is compressed qcow2, the format in which distributions ship their images. */
export const USUAL_FORMATS = ['raw', 'qcow2', 'compressed'] as const;
/** Formats that Nova rejects. See `encodeImage`. */
export const REFUSED_FORMATS = ['backed', 'data-file', 'qcow2-as-raw', 'raw-as-qcow2', 'nested'] as const;
export type Format = (typeof USUAL_FORMATS)[number] | (typeof REFUSED_FORMATS)[number];

export interface Image {
  readonly owner: Project | 'operator';
  readonly content: Content;
  readonly isDeleted: boolean;
  /** The project that the image is currently shared with. */
  readonly member?: Project | undefined;
  /** Whether Nova rejects the image's format. */
  readonly isRefused?: boolean;
}

export interface Instance {
  readonly owner: Project;
  readonly image: number;
  readonly flavorMib: number;
  /** `refused`: the instance has no disk, because its image is larger than the flavor or Nova rejects the format. */
  readonly state: 'active' | 'shelved' | 'refused';
  readonly content: Content;
  /** Index of the snapshot image of a shelved instance. */
  readonly snapshot?: number;
  /**
   * Set if the base image was deleted or unshared before an unshelve. Nova then flattens the disk, unless the image is
   * still in `_base`.
   */
  readonly mayBeFlat?: boolean;
}

export interface Model {
  readonly images: readonly Image[];
  readonly instances: readonly Instance[];
}

export const emptyModel: Model = { images: [], instances: [] };

/** Like `list[index]`, but throws if the item does not exist. */
export function itemOf<Item>(list: readonly Item[], index: number | undefined): Item {
  const item = list[index ?? -1];
  if (item === undefined) throw new Error(`index ${index} is out of range for a list of ${list.length} items`);
  return item;
}

/** Whether Glance lets the project download the image. */
export function isAvailable({ owner, member, isDeleted }: Image, project: Project): boolean {
  return !isDeleted && (owner === 'operator' || owner === project || member === project);
}

/** Returns the model after a step. Faults do not affect the result, because a failed step is retried. */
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
  if (step.do === 'share' || step.do === 'unshare') {
    const member = step.do === 'share' ? step.member : undefined;
    return { instances, images: images.with(step.image, { ...itemOf(images, step.image), member }) };
  }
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
      const mayBeFlat = !isAvailable(itemOf(images, instance.image), owner);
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

export function bytesOfExtent({ bytes, pattern, periodBytes }: Extent): Buffer {
  if (periodBytes) return Buffer.alloc(bytes, bytesOfExtent({ offset: 0, bytes: periodBytes, pattern }));
  const zeros = Buffer.alloc(bytes);
  if (pattern === 0) return zeros;
  const key = Buffer.alloc(16);
  key.writeUInt32BE(pattern);
  const noise = createCipheriv('aes-128-ctr', key, Buffer.alloc(16)).update(zeros);
  const words = new Int32Array(noise.buffer, noise.byteOffset, bytes / 4);
  for (let at = 0; at < words.length; at += 1) words[at] = (words[at] ?? 0) & 0x3f3f3f3f;
  return noise;
}

export function bytesOf({ sizeMib, extents }: Content): Buffer {
  const bytes = Buffer.alloc(sizeMib * MIB);
  for (const extent of extents) bytes.set(bytesOfExtent(extent), extent.offset);
  return bytes;
}
