import { CodedError } from '@quarry/runtime';
import type { Waiting } from '@quarry/runtime';

/**
 * Writes into Nova's `instances_path` for the daemon, which has another user. `open-placer.ts` does the work in a small
 * process of Nova's user. `placer-client.ts` has the same methods, and calls that process.
 * Rejects with PlacerError.
 */
export interface Placer {
  /** Finds out whether Nova is about to create this instance's disk, and whether the disk can be prepared instead. */
  look(wanted: Wanted & { readonly base: string }, waiting?: Waiting): Promise<Outlook>;
  /** Converts the original image to raw, and adds it to `_base` if Nova has not done so in the meantime. */
  addBase(image: BaseImage, bytes: AsyncIterable<Uint8Array>, waiting?: Waiting): Promise<BaseAdded>;
  /**
   * Writes the disk of an instance while Nova downloads the snapshot, and puts a stand-in in place of the download.
   * When it resolves, the download may end without data. When it rejects, the download has to go on.
   */
  place(disk: PreparedDisk, bytes: AsyncIterable<Uint8Array>, waiting?: Waiting): Promise<void>;
  /** Removes the stand-in of a snapshot that Nova deleted. */
  release(snapshot: { readonly snapshot: string }, waiting?: Waiting): Promise<void>;
  status(waiting?: Waiting): Promise<PlacerStatus>;
}

/** Ids of an image in Glance and of an instance in Nova. */
export interface Wanted {
  readonly snapshot: string;
  readonly instance: string;
}

export interface Outlook {
  /** Nova has created `disk.info`, and no `disk` yet. */
  readonly isSpawning: boolean;
  readonly canPrepare: boolean;
  /** Why no disk can be prepared, as a clause without a full stop. */
  readonly reason?: string;
  /** The original image in `_base`. Undefined if Nova has not downloaded it yet. */
  readonly basePath?: string;
}

export interface BaseImage {
  readonly image: string;
  /** Glance's `disk_format`. Only `qcow2` and `raw` are accepted. */
  readonly format: string;
}

export interface BaseAdded {
  /** The raw image in `_base`. */
  readonly basePath: string;
}

export interface PreparedDisk extends Wanted {
  /** Unix time in milliseconds at which Nova's download began. An older `.part` file is left over from another one. */
  readonly startedMs: number;
}

export interface PlacerStatus {
  readonly instancesPath: string;
  readonly baseDirectory: string;
  /** Reasons why no disk can be prepared on this host. */
  readonly problems: readonly HostProblem[];
  /** Number of stand-ins that Nova still needs. */
  readonly standIns: number;
}

export interface HostProblem {
  /** A clause without a full stop. */
  readonly says: string;
  readonly advice: string;
}

export type PlacerErrorCode =
  /** `quarry placer` does not run, or ended during a request. */
  | 'PLACER_UNREACHABLE'
  /** This disk or image cannot be prepared now. Nova downloads it as usual. */
  | 'PLACER_REFUSED'
  /** Nova did not begin the download for which a disk is to be prepared. */
  | 'PLACER_NO_DOWNLOAD'
  /** A request has a wrong value. */
  | 'PLACER_BAD_REQUEST'
  /** A file in Nova's `instances_path` cannot be written, or `qemu-img` failed. */
  | 'PLACER_FAILED';

export class PlacerError extends CodedError<PlacerErrorCode> {}
