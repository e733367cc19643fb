import type { ImageHash } from '@quarry/content';
import { CodedError } from '@quarry/runtime';
import type { AbortOptions } from '@quarry/runtime';

/**
 * Writes into Nova's `instances_path` for the daemon, which has another user. `open-placer.ts` does the work in a small
 * process of Nova's user. `placer-client.ts` has the same methods, and calls that process.
 * Rejects with PlacerError.
 */
export interface Placer {
  /** Reports what Nova's files show before a download. */
  look(download: Download, abortOptions?: AbortOptions): Promise<Outlook>;
  /**
   * Renames a disk that an earlier unshelve has left, so that Nova creates a new one. Refuses if the disk has changed
   * since `look`, or if Nova has finished the download of `snapshot` and may be using the disk.
   */
  setAside(snapshot: string, disk: FoundDisk, abortOptions?: AbortOptions): Promise<void>;
  /**
   * Puts the raw form of a qcow2 snapshot in place of Nova's download, and a disk on it into the instance's directory.
   * Both are written only if the snapshot has its hash, and are synced when this resolves.
   *
   * `bytes` begins with the ChunkSources of the snapshot, in the byte order of this host. The chunks whose source is
   * FROM_DAEMON follow. The caller may reuse a buffer when the next one is requested.
   */
  place(placement: Placement, bytes: AsyncIterable<Uint8Array>, options?: PlaceOptions): Promise<void>;
  status(abortOptions?: AbortOptions): Promise<PlacerStatus>;
}

/** The calls of the placer for base files. Names of files are those in `_base/quarry`, where the daemon writes. */
export interface BasePlacer {
  /** Reports what Nova's files show about the base file of an image. */
  lookAtBase(download: BaseDownload, abortOptions?: AbortOptions): Promise<BaseOutlook>;
  /** Puts a complete file, or a link to a lazy file, in place of Nova's download. It is synced when this resolves. */
  placeBase(placement: BasePlacement, options?: PlaceOptions): Promise<void>;
  /**
   * Renames a complete file over the link to its lazy file. False if the image has no such link. Refuses while the link
   * is Nova's download, which Nova is about to rename.
   */
  replaceLink(replacement: LinkReplacement, abortOptions?: AbortOptions): Promise<boolean>;
  /** The instances whose disks are on the base file of an image. */
  findInstances(image: string, abortOptions?: AbortOptions): Promise<readonly string[]>;
  baseStatus(abortOptions?: AbortOptions): Promise<BaseStatus>;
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
  /** Why Nova needs the ordinary download, as a clause without a full stop. */
  readonly obstacle?: string | undefined;
  /** Whether the file of a download exists. That is an obstacle. */
  readonly isDownloading?: boolean;
  /** Why the base file must not be lazy. */
  readonly lazyObstacle?: string | undefined;
}

export interface BasePlacement extends Pick<BaseDownload, 'image' | 'request'> {
  /** The name of a complete file, which the placer takes away, or of a lazy file. */
  readonly name: string;
  readonly isLazy: boolean;
  readonly rawBytes: number;
}

export interface LinkReplacement extends Pick<BasePlacement, 'image' | 'name' | 'rawBytes'> {
  readonly lazyName: string;
}

export interface BaseStatus extends PlacerStatus {
  /** Further reasons why base files cannot be lazy. */
  readonly lazyProblems: readonly HostProblem[];
}

/** Ids in Glance and Nova. Users can write any instance and original image into a snapshot. */
export interface Download {
  readonly snapshot: string;
  readonly instance?: string | undefined;
  readonly original?: string | undefined;
}

export interface Outlook {
  /** Whether Nova has created `disk.info` for the instance, and no `disk` yet. */
  readonly isSpawning: boolean;
  /** Whether the raw snapshot is in place of Nova's download, and Nova has not accepted it yet. Default: false. */
  readonly isPlaced?: boolean;
  /** Why no disk can be prepared, as a clause without a full stop. Undefined: it can. */
  readonly obstacle?: string | undefined;
  /** The original image in `_base`. Undefined if Nova has not downloaded it. */
  readonly originalPath?: string | undefined;
  /** Disks that a failed unshelve may have left: that of the instance, and those that Nova has never started. */
  readonly disks: readonly FoundDisk[];
}

export interface FoundDisk {
  readonly instance: string;
  /** Changes whenever the disk is written or replaced. */
  readonly state: string;
}

export interface Placement extends Download {
  readonly instance: string;
  /** Size and hash of the snapshot in Glance. */
  readonly imageBytes: number;
  readonly hash: ImageHash;
  /** Size of the flavor's root disk. A larger snapshot is refused. */
  readonly maxDiskBytes: number;
}

export interface PlaceOptions extends AbortOptions {
  /** Called when both files are complete. Before that, Nova can still get the ordinary download. */
  readonly onBuilt?: (() => void) | undefined;
}

/** Where the placer gets each 64 KiB of a snapshot: FROM_DAEMON, ZEROS, or FROM_ORIGINAL + the number of a cluster. */
export type ChunkSources = Uint32Array;
export const FROM_DAEMON = 0;
export const ZEROS = 1;
export const FROM_ORIGINAL = 2;

/** The line that stands for `onBuilt` in an answer. */
export const BUILT = 'built';

export interface PlacerStatus {
  readonly instancesPath: string;
  readonly baseDirectory: string;
  /** Reasons why no disk can be prepared on this host. */
  readonly problems: readonly HostProblem[];
}

export interface HostProblem {
  /** A clause without a full stop. */
  readonly says: string;
  readonly advice: string;
}

export type PlacerErrorCode =
  /** `quarry placer` does not run, or ended during a request. */
  | 'PLACER_UNREACHABLE'
  /** This disk cannot be prepared now. Nova downloads the snapshot as usual. */
  | 'PLACER_REFUSED'
  /** The chunks of a snapshot do not have its hash in Glance. Nova downloads the snapshot as usual. */
  | 'PLACER_WRONG_HASH'
  /** Nova did not begin the download for which a disk is to be prepared. */
  | 'PLACER_NO_DOWNLOAD'
  /** A request has a wrong value. */
  | 'PLACER_BAD_REQUEST'
  /** A file in Nova's `instances_path` cannot be written, or `qemu-img` failed. */
  | 'PLACER_FAILED';

export class PlacerError extends CodedError<PlacerErrorCode> {}

export const TOO_LARGE = 'it has more than 64 GiB of data';

export function refused(reason: string): PlacerError {
  return new PlacerError('PLACER_REFUSED', reason);
}
