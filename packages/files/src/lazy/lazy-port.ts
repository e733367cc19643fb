import type { ImageRecord, Manifest } from '@quarry/content';
import type { ImageRange } from '@quarry/image';
import type { Abortable, AbortOptions } from '@quarry/runtime';
import type { LazyReaders } from '../protocol/reader-report.ts';

/** A raw image that a seeder has signed. */
export interface RawImage {
  readonly record: ImageRecord;
  readonly manifest: Manifest;
}

/**
 * An owner is a consumer of a lazy file. One file can have several owners, such as two images with identical content.
 */
export interface LazyOwner {
  /** The directory in which `NAME.json` and `NAME.raw` are written. It must already exist. */
  readonly directory: string;
  /** Identifies the owner within the directory, for example by image ID. */
  readonly label: string;
}

interface OpenOptions extends LazyOwner, AbortOptions {
  readonly timeoutMs: number;
  /**
   * Number of bytes at the start of the file (at most 1 MiB) that can be read without waiting for the daemon. Default:
   * 0.
   */
  readonly headBytes?: number;
  /**
   * Set if no guest is expected to read the file, which makes this an idle owner. While all owners are idle, the file
   * is not downloaded, unless `LinkService.checkLink` finds that it is in use.
   */
  readonly idle?: IdleOptions | undefined;
}

/** The raw image of a snapshot's base image, from which its instance was created. It must be in the catalog. */
export interface BaseImage extends RawImage {
  /**
   * Ascending, chunk-aligned ranges in which the base image has the same data as the snapshot, possibly in different
   * packs.
   */
  readonly ranges: readonly ImageRange[];
}

export interface IdleOptions {
  /** Ranges that the caller will cache before it creates its link, so no seeder has to retain them. */
  readonly arriving?: readonly ImageRange[] | undefined;
  /**
   * A base image that this host or a seeder pins, so no seeder has to retain the raw image's own chunks for the shared
   * ranges.
   */
  readonly base?: BaseImage | undefined;
  /**
   * Path of a local raw file that contains some of the chunks at the same offsets. It only saves traffic and can
   * disappear at any time.
   */
  readonly copy?: string | undefined;
}

export interface CompleteFile extends LazyOwner {
  readonly name: string;
  /** A hard link to the complete file, created for this owner only. */
  readonly path: string;
  /**
   * Whether `abandonLink` may have removed the link. If so, the complete file is moved to the link's former path,
   * unless another file is already there.
   */
  readonly isAbandoned: boolean;
}

/** Summary of a file that guests read while it is still being downloaded. Byte counts exclude zero runs. */
export interface LazyFileSummary {
  /** The ID of the file's manifest. */
  readonly file: string;
  readonly image: string;
  readonly name: string;
  readonly directory: string;
  readonly doneBytes: number;
  readonly totalBytes: number;
  /** IDs of the instances that depend on the cluster until the file is complete. */
  readonly instances: readonly string[];
  /** The error that is blocking the download, or null if there is none. */
  readonly problem: string | null;
  /** Set if a previous cluster key signed content that differs from the image. */
  readonly isForged?: boolean;
}

export interface IdleLink extends LazyOwner {
  readonly name: string;
  readonly mayRemove: boolean;
}

export type LinkState = 'used' | 'unused' | 'removed' | 'missing';

export interface DeadLink extends LazyOwner {
  readonly name: string;
  /** If false, the link is kept while it is in use, because the owner could not download the image again. */
  readonly isReplaceable: boolean;
}

export interface AbandonedLink {
  /** The former path of the link, where the owner can put a complete file. */
  readonly path: string;
  readonly isUsed: boolean;
}

/** Manages the symbolic links of all owners in one directory. */
export interface LinkService {
  /**
   * Renames `path` over the owner's symbolic link, or resolves to false if there is no such link. The call is retried,
   * even across restarts: after an error until it succeeds, and after a false result until ten minutes have passed
   * since `open`.
   */
  replaceLink(file: CompleteFile, abortOptions: Abortable): Promise<boolean>;
  /**
   * Checks the link of an idle owner and, with `mayRemove`, removes it if it is unused. The call is repeated while the
   * link is `unused`, and while it is `missing` until ten minutes have passed since `open`.
   */
  checkLink?(link: IdleLink, abortOptions: Abortable): Promise<LinkState>;
  /**
   * Removes the link to a file that cannot obtain its chunks, so that the owner downloads the image again. Called
   * repeatedly.
   */
  abandonLink?(link: DeadLink, abortOptions: Abortable): Promise<AbandonedLink>;
  /** Restores this process's permission to write its files in the directory after a `chmod`. */
  restoreAccess?(abortOptions: Abortable): Promise<void>;
  /** Returns the IDs of the instances that read the file through this owner's link. */
  findInstances?(file: LazyOwner & { readonly name: string }, abortOptions: AbortOptions): Promise<readonly string[]>;
}

export interface OpenedLazyFile {
  readonly name: string;
  /**
   * Undoes `open` for a caller that is certain that its link does not exist and never will. Without this call, the
   * chunks stay pinned for ten minutes. Has no effect if the owner existed before, or if the file was opened again.
   */
  cancel(): Promise<void>;
}

/**
 * Files that can be read before their chunks are cached on this host. Contract:
 * - A read of an incomplete file returns verified data of the raw image, or no data at all.
 * - `open` succeeds only if every chunk is pinned on this host or on a seeder.
 * - A file finishes downloading automatically, even after a restart or after its image was deleted. While all of its
 *   owners are idle (see `OpenOptions.idle`), the download is deferred but the chunks stay pinned.
 * - A file exists as long as it has an owner. An owner is dropped once its link has been replaced or removed.
 */
export interface LazyFiles {
  /**
   * Resolves once the file is readable and will survive a crash. `timeoutMs` is stored in `NAME.json`. Idempotent.
   * @throws LazyError; the errors of `ImageFile.describe`
   */
  open(rawImage: RawImage, options: OpenOptions): Promise<OpenedLazyFile>;
  /** Registers the link service for a directory. */
  onComplete(directory: string, linkService: LinkService): void;
  /** Lists the files that are being filled or have not yet replaced their links. */
  list(abortOptions?: AbortOptions): Promise<readonly LazyFileSummary[]>;
  findReaders(): Promise<LazyReaders>;
}
