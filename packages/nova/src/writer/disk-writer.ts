import type { AbandonedLink, LinkState } from '@quarry/files';
import { CodedError } from '@quarry/runtime';
import type { AbortOptions, FileRange } from '@quarry/runtime';
import type { Tokens } from '../nova-api.ts';
import type { NovaRoute } from '../nova-route.ts';

/**
 * Writes to Nova's `instances_path` on behalf of the daemon, which runs as a different user. `open-disk-writer.ts`
 * implements this interface in a small process that runs as Nova's user, and `writer-client.ts` implements it by
 * calling that process. File names are relative to `_base/quarry`. All methods reject with WriterError.
 *
 * Invariant: the disk writer does not trust its caller. The caller can choose only the content of base files and new
 * disks.
 */
export interface DiskWriter {
  /** Reports the state of the instance directories before a download. */
  inspectDisks(download: Download, abortOptions?: AbortOptions): Promise<DiskInspection>;
  /**
   * Renames a stale disk left by an earlier unshelve, so that Nova creates a new one. The disk writer queries the Nova
   * API with these tokens, and refuses unless the instance is offloaded. If an unshelve is already running, the disk
   * must also be older than Nova's lock on the snapshot.
   */
  setAside(instance: string, tokens: Tokens, abortOptions?: AbortOptions): Promise<void>;
  /** Reports the state of an image's base file. */
  inspectBase(download: BaseDownload, abortOptions?: AbortOptions): Promise<BaseInspection>;
  /**
   * Replaces Nova's download with a base file. For an unshelve, also writes the disk to the instance's directory. Both
   * are synced by the time this resolves. The disk is read back from the device and repaired before `onBuilt`.
   *
   * A disk with a backing file is refused unless the Nova API confirms the unshelve. If the API cannot be queried, the
   * disk writer writes only the base file and resolves to the reason, and Nova creates the disk as usual.
   */
  place(placement: Placement, options?: PlaceOptions): Promise<Unconfirmed | undefined>;
  /**
   * Call this while Nova waits for the image's metadata. Reports whether Nova still has its download file open, which
   * means that it needs the metadata to verify a signature. Quarry prepares only unsigned images, so Nova then refuses
   * the image with or without Quarry.
   */
  isCheckingSignature(download: PlacedDownload, abortOptions?: AbortOptions): Promise<boolean>;
  /** Reports what Nova has done with the base file from `place`. Undefined if this process has no record of it. */
  findVerdict(download: PlacedDownload): Promise<Verdict | undefined>;
  /**
   * Confirms that Nova had no reason to leave this file unused but the file itself. The disk writer then counts the
   * rejection, unless Nova died or is known to reject such images. See `rejections.ts`.
   */
  countRejection(download: PlacedDownload): Promise<void>;
  /** Reports whether an image's base file can serve as a disk's backing file. Rejects if it never can. */
  inspectBaseImage(
    baseImage: Pick<BaseDownload, 'image' | 'diskFormat'>,
    options?: AbortOptions,
  ): Promise<BaseImageState>;
  /**
   * Adds a base file that Nova has not requested. Resolves to false if Nova already has the file or is downloading it.
   */
  addBase(file: BaseFile, abortOptions?: AbortOptions): Promise<boolean>;
  /**
   * Replaces the symlink to a lazy file with the complete file, by renaming over it. Resolves to false if the image has
   * no such link. Rejects while the link is still named `HASH.part`, because Nova is about to rename it.
   */
  replaceLink(replacement: LinkReplacement, abortOptions?: AbortOptions): Promise<boolean>;
  /**
   * Reports whether any disk is backed by the symlink to a lazy file. With `mayRemove`, also removes the link if Nova
   * cannot need it.
   */
  checkLink(link: LazyLink & { readonly mayRemove: boolean }, abortOptions?: AbortOptions): Promise<LinkState>;
  /** See `LinkService.abandonLink`. Refuses while Nova holds the base file's lock. */
  abandonLink(link: LazyLink & { readonly isReplaceable: boolean }, options?: AbortOptions): Promise<AbandonedLink>;
  /** Removes the symlinks to lazy files whose state was lost, so that Nova downloads these images again. */
  removeDeadLinks(abortOptions?: AbortOptions): Promise<void>;
  /**
   * Restores the permission of user `uid` to write to unfinished files in `_base/quarry`. A `chmod` can revoke that
   * permission.
   */
  shareDirectory(uid: number, abortOptions?: AbortOptions): Promise<void>;
  /** Performs a directory operation in `_base/quarry`, where the daemon itself can only write to existing files. */
  changeName(change: NameChange, abortOptions?: AbortOptions): Promise<void>;
  /** Returns the instances whose disks are backed by an image's base file. */
  findInstances(image: string, abortOptions?: AbortOptions): Promise<readonly string[]>;
  /** Rejects with the reason unless the disk writer can reach the Nova API using its own settings. */
  checkApi(abortOptions?: AbortOptions): Promise<void>;
  status(abortOptions?: AbortOptions): Promise<WriterStatus>;
}

export interface NameChange {
  /** The name of a `DirectoryOperations` method. */
  readonly action: string;
  readonly name: string;
  readonly newName?: string | undefined;
  readonly content?: AsyncIterable<Uint8Array> | Iterable<Uint8Array> | undefined;
}

export interface BaseDownload {
  readonly image: string;
  /** The client's request ID. Nova sends the same ID with every request of a download. */
  readonly request: string;
  /** The instance that the image's properties refer to. */
  readonly instance?: string | undefined;
  readonly diskFormat?: string | undefined;
}

export type PlacedDownload = Pick<BaseDownload, 'image' | 'request'>;

export type Verdict = 'pending' | 'accepted' | 'unused';

export interface BaseInspection {
  /**
   * - `cached`: Nova already has the file.
   * - `placed`: this request's download was replaced, and Nova has not accepted the replacement yet.
   * - `unlocked`: Nova does not hold the file's lock.
   * - `locked`: Nova is downloading the file now.
   */
  readonly stage: 'cached' | 'placed' | 'unlocked' | 'locked';
  /** The path of Nova's `_base` directory. */
  readonly baseDirectory: string;
  /** This host's name in Nova. */
  readonly host: string;
  /** Why Nova must use the ordinary download, as a clause without a final period. */
  readonly obstacle?: string | undefined;
  /** Whether `obstacle` is a Nova setting that rules out only some images. */
  readonly isSettingObstacle?: boolean;
  /** Whether a download file for this image already exists. If so, `obstacle` is also set. */
  readonly isDownloading?: boolean;
  /** Whether Nova may be fetching the image as a kernel or a ramdisk, which it stores unconverted. */
  readonly mayBeKernel?: boolean;
  /** Whether the instance that the image refers to has a directory on this host. */
  readonly isInstanceHere?: boolean;
  /** Why this host cannot use lazy base files at all. */
  readonly lazyObstacle?: string | undefined;
  /**
   * Why guests must not boot from a lazy file on this host. This does not apply to a snapshot's base file, which no
   * guest opens.
   */
  readonly guestObstacle?: string | undefined;
}

export interface BaseFile {
  readonly image: string;
  /** The name of a lazy file, or of a complete file that the disk writer moves out of `_base/quarry`. */
  readonly name: string;
  readonly isLazy: boolean;
  readonly rawBytes: number;
}

export interface Placement extends BaseFile, Pick<BaseDownload, 'request' | 'diskFormat'> {
  readonly disk?: NewDisk | undefined;
  /**
   * The tokens from Nova's download request, which the disk writer uses to query the Nova API about the disk's
   * instance.
   */
  readonly tokens?: Tokens | undefined;
}

/** Why the disk writer could not query the Nova API. */
export interface Unconfirmed {
  /** `token` if the API no longer accepts the tokens, and `busy` if it is slow or overloaded. */
  readonly kind: 'token' | 'busy' | 'other';
  readonly reason: string;
}

/** A qcow2 disk with the same virtual size and content as the base file in the same `Placement`. */
export interface NewDisk {
  readonly instance: string;
  /** The image whose base file is the backing file, or undefined for a disk without a backing file. */
  readonly baseImage: string | undefined;
  /**
   * `data` lists the clusters that contain data, and `zeroed` the zero clusters that mask data in the backing file.
   * Both are in ascending order.
   */
  readonly data: Uint32Array;
  readonly zeroed: Uint32Array;
  /**
   * The content of the `data` clusters in order, as ranges of regular files. Each range consists of whole clusters,
   * except at the end of the disk. The disk writer receives file descriptors and never paths, so it reads only what its
   * caller can read. It finishes copying each batch before it requests the next.
   */
  readonly batches: AsyncIterable<readonly FileRange[]>;
  /**
   * Resolves to the concatenated digests that these clusters must have. After the last batch, the disk writer calls this
   * for all clusters of those batches, in order and one call at a time.
   */
  readonly digestsOf: (clusters: Uint32Array) => Promise<Uint8Array>;
  /** Returns new batches for clusters that did not match their digests when the disk was read back. */
  readonly reread: (clusters: Uint32Array) => NewDisk['batches'];
}

export type BaseImageState =
  | { readonly kind: 'file'; readonly path: string }
  | { readonly kind: 'lazy'; readonly name: string }
  | { readonly kind: 'missing' }
  /** Nova holds the lock, so it may be writing the file. */
  | { readonly kind: 'locked' };

export interface LazyLink {
  readonly image: string;
  readonly lazyName: string;
}

export interface LinkReplacement extends LazyLink, Pick<BaseFile, 'name' | 'rawBytes'> {}

/** The Glance and Nova IDs of a download. Users can list any instance and any base image in a snapshot's properties. */
export interface Download {
  readonly snapshot: string;
  readonly instance?: string | undefined;
}

export interface DiskInspection {
  /** Whether the instance has a `disk.info` but no `disk`. A failed download leaves the same state. */
  readonly isSpawning: boolean;
  /** Why a disk cannot be prepared, as a clause without a final period. Undefined if it can. */
  readonly obstacle?: string | undefined;
  /**
   * Instances that may have a stale disk from a failed unshelve: the one that the snapshot refers to, and any that Nova
   * has never booted.
   */
  readonly suspects: readonly string[];
}

export interface PlaceOptions extends AbortOptions {
  /** Called when the files are complete. Until then, Nova can still fall back to the ordinary download. */
  readonly onBuilt?: (() => void) | undefined;
  /** Called if the disk's data was cloned from the source files, so that only repeated clusters had to be copied. */
  readonly onCloned?: (() => void) | undefined;
}

/**
 * A disk writer that sends nothing for this long has stalled, because it sends heartbeats while it works on a request.
 */
export const SILENCE_MS = 60_000;

export const REJECTION_ADVICE =
  "Find the reason in nova-compute's log. If Nova was upgraded, upgrade Quarry too. Then restart nova-compute, after which Quarry prepares files again.";

export const LIMITED_VMDK = 'Nova must check the image against vmdk_allowed_types';

/** The response line that triggers `onCloned`. */
export const CLONED = 'cloned';
/** The response line that triggers `onBuilt`. */
export const BUILT = 'built';
/** The response line that requests the next batch of a disk. */
export const NEXT = 'next';
/** The response line that reports a cluster for `NewDisk.reread`. A space and the cluster's number follow. */
export const DIFFERS = 'differs';

export interface WriterStatus {
  readonly instancesPath: string;
  readonly baseDirectory: string;
  /** This host's name in Nova. */
  readonly host: string;
  /** Whether Nova preallocates disks, so that they are never cloned. */
  readonly preallocates: boolean;
  /** Omitted if nova-compute is not running. */
  readonly route?: NovaRoute;
  /** Problems that prevent the disk writer from writing any base files or disks on this host. */
  readonly problems: readonly HostProblem[];
  /** Additional problems that prevent only lazy base files. */
  readonly lazyProblems: readonly LazyProblem[];
}

export interface HostProblem {
  /** A clause without a final period. */
  readonly message: string;
  readonly advice: string;
  /**
   * Whether the problem is inherent in how the host is set up. There is nothing to fix, so it is not reported as a
   * warning.
   */
  readonly isPermanent?: boolean;
  /** Whether the problem is that Nova keeps rejecting Quarry's files. */
  readonly isRejection?: boolean;
}

export interface LazyProblem extends HostProblem {
  /** Whether the problem affects only guests, so that a file that no guest opens can still be lazy. */
  readonly isOnlyForGuests?: boolean;
}

export type WriterErrorCode =
  /** `quarry writer` is not running, or it exited during a request. */
  | 'WRITER_UNREACHABLE'
  /** This base file or disk cannot be prepared now. Nova downloads the image as usual. */
  | 'WRITER_REFUSED'
  /** A Nova setting rules out this particular base file or disk, but not others. Nova downloads the image as usual. */
  | 'WRITER_SETTING_REFUSED'
  /** The file system that holds Nova's `instances_path` is full. */
  | 'WRITER_DISK_FULL'
  /**
   * The disk writer cannot read a lazy file, so a whole base file is used. Check that `quarry-fuse.service` is running.
   */
  | 'WRITER_NO_LAZY_FILE'
  /** Nova did not start the download for which a file was prepared. */
  | 'WRITER_NO_DOWNLOAD'
  /** A request contains an invalid value. */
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
