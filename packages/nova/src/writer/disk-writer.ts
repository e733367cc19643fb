import type { AbandonedLink, LinkState } from '@quarry/files';
import { CodedError } from '@quarry/runtime';
import type { AbortOptions, FileRange } from '@quarry/runtime';
import type { Tokens } from '../nova-api.ts';

/**
 * Writes into Nova's `instances_path` for the daemon, which has another user. `open-disk-writer.ts` does the work in a small
 * process of Nova's user. `writer-client.ts` has the same methods, and calls that process. Names of files are those in
 * `_base/quarry`. Rejects with WriterError.
 *
 * Law: the writer does not trust its caller, which can choose only the content of base files and new disks.
 */
export interface DiskWriter {
  /** Reports what Nova's files show about instances before a download. */
  lookAtDisks(download: Download, abortOptions?: AbortOptions): Promise<DiskOutlook>;
  /**
   * Renames a disk that an earlier unshelve has left, so that Nova creates a new one. The writer asks the Nova API with
   * these tokens, and refuses unless the instance is offloaded and Nova has not begun to make its disk.
   */
  setAside(instance: string, tokens: Tokens, abortOptions?: AbortOptions): Promise<void>;
  /** Reports what Nova's files show about the base file of an image. */
  lookAtBase(download: BaseDownload, abortOptions?: AbortOptions): Promise<BaseOutlook>;
  /**
   * Puts a base file in place of Nova's download. For an unshelve it also puts the disk into the instance's directory.
   * Both are synced when this resolves. A disk with a backing file is refused unless the Nova API shows that unshelve.
   * If the writer cannot ask, it places only the base file, and resolves to the reason. Nova then makes its usual disk.
   */
  place(placement: Placement, options?: PlaceOptions): Promise<Unconfirmed | undefined>;
  /** Reports whether a disk can have the base file of an image as its backing file. Refuses if it never can. */
  lookAtBaseImage(
    baseImage: Pick<BaseDownload, 'image' | 'diskFormat'>,
    options?: AbortOptions,
  ): Promise<BaseImageState>;
  /** Adds a base file that Nova has not asked for. False if Nova has the file, or is fetching it. */
  addBase(file: BaseFile, abortOptions?: AbortOptions): Promise<boolean>;
  /**
   * Renames a complete file over the link to its lazy file. False if the image has no such link. Refuses while the link
   * is Nova's download, which Nova is about to rename.
   */
  replaceLink(replacement: LinkReplacement, abortOptions?: AbortOptions): Promise<boolean>;
  /** Reports whether a disk names the link to a lazy file. With `mayRemove`, removes a link that Nova cannot need. */
  checkLink(link: LazyLink & { readonly mayRemove: boolean }, abortOptions?: AbortOptions): Promise<LinkState>;
  /** See `LinkService.abandonLink`. Refuses while Nova has the lock of the file. */
  abandonLink(link: LazyLink & { readonly isReplaceable: boolean }, options?: AbortOptions): Promise<AbandonedLink>;
  /** Removes the links to lazy files that have lost their state, so that Nova fetches these images again. */
  removeDeadLinks(abortOptions?: AbortOptions): Promise<void>;
  /** Lets the user `uid` write the bytes of unfinished files in `_base/quarry` again. A `chmod` takes that right. */
  shareDirectory(uid: number, abortOptions?: AbortOptions): Promise<void>;
  /** Makes a call of `FileNames` in `_base/quarry`, where the daemon can only write the bytes of files. */
  changeName(change: NameChange, abortOptions?: AbortOptions): Promise<void>;
  /** The instances whose disks are on the base file of an image. */
  findInstances(image: string, abortOptions?: AbortOptions): Promise<readonly string[]>;
  /** Rejects with the reason unless the writer reaches the Nova API with its own settings. */
  checkApi(abortOptions?: AbortOptions): Promise<void>;
  status(abortOptions?: AbortOptions): Promise<WriterStatus>;
}

export interface NameChange {
  /** A method of `FileNames`. */
  readonly action: string;
  readonly name: string;
  readonly newName?: string | undefined;
  readonly content?: AsyncIterable<Uint8Array> | Iterable<Uint8Array> | undefined;
}

export interface BaseDownload {
  readonly image: string;
  /** The request id of the client, which Nova sends with all requests of a download. */
  readonly request: string;
  /** The instance that the image names. */
  readonly instance?: string | undefined;
  readonly diskFormat?: string | undefined;
}

export interface BaseOutlook {
  /**
   * `cached`: Nova has the file. `placed`: this request's download was replaced, and Nova has not accepted it yet.
   * `unlocked`: Nova does not hold the lock of the file. `locked`: Nova fetches it now.
   */
  readonly stage: 'cached' | 'placed' | 'unlocked' | 'locked';
  /** Nova's `_base`. */
  readonly baseDirectory: string;
  /** The name by which Nova knows this host. */
  readonly host: string;
  /** Why Nova needs the ordinary download, as a clause without a full stop. */
  readonly obstacle?: string | undefined;
  /** Whether `obstacle` is a setting of Nova that rules out only some images. */
  readonly isSettingObstacle?: boolean;
  /** Whether the file of a download exists. That is an obstacle. */
  readonly isDownloading?: boolean;
  /** Whether Nova may want the image as a kernel or a ramdisk, which it keeps as they are. */
  readonly mayBeKernel?: boolean;
  /** Whether the instance that the image names has a directory on this host. */
  readonly isInstanceHere?: boolean;
  /** Why no base file can be lazy on this host. */
  readonly lazyObstacle?: string | undefined;
  /** Why no guest may start on a lazy file on this host. The file of a snapshot has no guest. */
  readonly guestObstacle?: string | undefined;
}

export interface BaseFile {
  readonly image: string;
  /** The name of a complete file, which the writer takes away, or of a lazy file. */
  readonly name: string;
  readonly isLazy: boolean;
  readonly rawBytes: number;
}

export interface Placement extends BaseFile, Pick<BaseDownload, 'request'> {
  readonly disk?: NewDisk | undefined;
  /** The tokens of Nova's download, with which the writer asks the Nova API about the instance of the disk. */
  readonly tokens?: Tokens | undefined;
}

/** Why the writer could not ask the Nova API. */
export interface Unconfirmed {
  /** `token`: the API no longer accepts the tokens. `busy`: it is slow or overloaded. */
  readonly kind: 'token' | 'busy' | 'other';
  readonly reason: string;
}

/** A qcow2 disk with the size and the content of the base file. */
export interface NewDisk {
  readonly instance: string;
  /** The image whose base file is the backing file. Undefined: the disk has none. */
  readonly baseImage: string | undefined;
  /** The clusters with data, and those that hide data of the backing file. Both in ascending order. */
  readonly data: Uint32Array;
  readonly zeroed: Uint32Array;
  /**
   * The bytes of `data` in their order, as ranges of regular files. Each range has whole clusters, except at the end of
   * the disk. The writer gets descriptors and never paths, so it reads only what its caller can read. It has copied a
   * batch when it requests the next one.
   */
  readonly batches: AsyncIterable<readonly FileRange[]>;
}

export type BaseImageState =
  | { readonly kind: 'file'; readonly path: string }
  | { readonly kind: 'lazy'; readonly name: string }
  | { readonly kind: 'missing' }
  /** Nova has its lock, so it may be writing the file. */
  | { readonly kind: 'locked' };

export interface LazyLink {
  readonly image: string;
  readonly lazyName: string;
}

export interface LinkReplacement extends LazyLink, Pick<BaseFile, 'name' | 'rawBytes'> {}

/** Ids in Glance and Nova. Users can write any instance and base image into a snapshot. */
export interface Download {
  readonly snapshot: string;
  readonly instance?: string | undefined;
}

export interface DiskOutlook {
  /** Whether the instance has `disk.info` and no `disk`. A failed download also leaves that. */
  readonly isSpawning: boolean;
  /** Why no disk can be prepared, as a clause without a full stop. Undefined: it can. */
  readonly obstacle?: string | undefined;
  /** Instances whose disks a failed unshelve may have left: the named one, and those that Nova has never started. */
  readonly suspects: readonly string[];
}

export interface PlaceOptions extends AbortOptions {
  /** Called when the files are complete. Before that, Nova can still get the ordinary download. */
  readonly onBuilt?: (() => void) | undefined;
  /** Called if the disk shares all its data with the files that had it, so that nothing was copied. */
  readonly onCloned?: (() => void) | undefined;
}

/** A writer that sends nothing for this time has stalled. One that works on a request sends heartbeats. */
export const SILENCE_MS = 60_000;

export const LIMITED_VMDK = 'Nova checks it against vmdk_allowed_types';

/** The line that stands for `onCloned` in an answer. */
export const CLONED = 'cloned';
/** The line that stands for `onBuilt` in an answer. */
export const BUILT = 'built';
/** The line with which an answer requests the next batch of a disk. */
export const NEXT = 'next';

export interface WriterStatus {
  readonly instancesPath: string;
  readonly baseDirectory: string;
  /** The name by which Nova knows this host. An earlier version does not report it. */
  readonly host?: string;
  /** Reasons why the writer can write neither base files nor disks on this host. */
  readonly problems: readonly HostProblem[];
  /** Further reasons why base files cannot be lazy. */
  readonly lazyProblems: readonly LazyProblem[];
}

export interface HostProblem {
  /** A clause without a full stop. */
  readonly message: string;
  readonly advice: string;
  /** Whether the host is built this way. No repair ends the problem, so it is no warning. */
  readonly isPermanent?: boolean;
}

export interface LazyProblem extends HostProblem {
  /** Whether a file that no guest opens can still be lazy. */
  readonly isOnlyForGuests?: boolean;
}

export type WriterErrorCode =
  /** `quarry writer` does not run, or ended during a request. */
  | 'WRITER_UNREACHABLE'
  /** This base file or disk cannot be prepared now. Nova downloads the image as usual. */
  | 'WRITER_REFUSED'
  /** A setting of Nova rules out this base file or disk, but not all. Nova downloads the image as usual. */
  | 'WRITER_SETTING_REFUSED'
  /** The file system of Nova's `instances_path` is full. */
  | 'WRITER_DISK_FULL'
  /** The writer cannot read a lazy file, so the base file is whole. Check that `quarry-fuse.service` runs. */
  | 'WRITER_NO_LAZY_FILE'
  /** Nova did not begin the download for which a file was prepared. */
  | 'WRITER_NO_DOWNLOAD'
  /** A request has a wrong value. */
  | 'WRITER_BAD_REQUEST'
  /** A file in Nova's `instances_path` cannot be written, or `qemu-img` failed. */
  | 'WRITER_FAILED';

export class WriterError extends CodedError<WriterErrorCode> {}

export function refused(reason: string): WriterError {
  return new WriterError('WRITER_REFUSED', reason);
}

export function refusedBySetting(reason: string): WriterError {
  return new WriterError('WRITER_SETTING_REFUSED', reason);
}

export function badRequest(reason: string): WriterError {
  return new WriterError('WRITER_BAD_REQUEST', reason);
}
