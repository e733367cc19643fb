import type { ImageRecord, Manifest } from '@quarry/content';
import type { ImageRange } from '@quarry/image';
import type { Abortable, AbortOptions } from '@quarry/runtime';
import type { LazyReaders } from '../protocol/reader-report.ts';

/** A raw image that a seeder has signed. */
export interface RawImage {
  readonly record: ImageRecord;
  readonly manifest: Manifest;
}

/** A user of a lazy file. One file can have several owners, such as two images with equal content. */
export interface LazyOwner {
  /** Where `NAME.json` and `NAME.raw` are written. The directory must exist. */
  readonly directory: string;
  /** Identifies the owner within the directory, for example by the id of an image. */
  readonly label: string;
}

interface OpenOptions extends LazyOwner, AbortOptions {
  readonly timeoutMs: number;
  /** Number of bytes at the start of the file, at most 1 MiB, whose reads never wait for the daemon. Default: 0. */
  readonly headBytes?: number;
  /** No guest is expected to read the file. So it is not filled unless `LinkService.checkLink` finds a use. */
  readonly idle?: IdleOptions | undefined;
}

/** The raw image of the image from which the instance of a snapshot was created. The catalog must have it. */
export interface BaseImage extends RawImage {
  /** Whole chunks in ascending order, in which it has the same bytes as the snapshot. Their packs may differ. */
  readonly ranges: readonly ImageRange[];
}

export interface IdleOptions {
  /** The caller brings these ranges into the cache before it makes its link. So no seeder has to keep them. */
  readonly arriving?: readonly ImageRange[] | undefined;
  /**
   * This host or a seeder pins the base image. So no seeder has to keep the raw image's own chunks for those ranges.
   */
  readonly base?: BaseImage | undefined;
  /** The path of a raw file that has some chunks at their offsets. It saves traffic, and may disappear at any time. */
  readonly copy?: string | undefined;
}

export interface CompleteFile extends LazyOwner {
  readonly name: string;
  /** A hard link to the complete file, for this owner only. */
  readonly path: string;
  /** Whether `abandonLink` may have removed the link. The file then takes its place, unless another one has. */
  readonly isAbandoned: boolean;
}

/** A file that guests read while its chunks still arrive. Bytes do not include zeros. */
export interface LazyFileSummary {
  /** The id of the file's manifest. */
  readonly file: string;
  readonly image: string;
  readonly name: string;
  readonly directory: string;
  readonly doneBytes: number;
  readonly totalBytes: number;
  /** Ids of the instances that depend on the cluster until the file is complete. */
  readonly instances: readonly string[];
  /** Why the download does not continue. Null: no error. */
  readonly problem: string | null;
  /** Set if an earlier cluster key has signed other bytes than the image has. */
  readonly isForged?: boolean;
}

export interface IdleLink extends LazyOwner {
  readonly name: string;
  readonly mayRemove: boolean;
}

export type LinkState = 'used' | 'unused' | 'removed' | 'missing';

export interface DeadLink extends LazyOwner {
  readonly name: string;
  /** False: the link stays while it is in use, because the owner could not get the image again. */
  readonly isReplaceable: boolean;
}

export interface AbandonedLink {
  /** Where the link was. The owner may put the complete file there. */
  readonly path: string;
  readonly isUsed: boolean;
}

/** Acts for all owners in one directory, and knows their symbolic links. */
export interface LinkService {
  /**
   * Renames `path` over the owner's symbolic link. Resolves to false if there is no such link. The call is repeated,
   * also after a restart: after an error until it succeeds, and after false until ten minutes after `open`.
   */
  replaceLink(file: CompleteFile, abortOptions: Abortable): Promise<boolean>;
  /**
   * Examines the link of an idle owner. With `mayRemove`, it removes a link that is not in use. The call is repeated
   * while the link is `unused`, and while it is `missing` until ten minutes after `open`.
   */
  checkLink?(link: IdleLink, abortOptions: Abortable): Promise<LinkState>;
  /** Removes a link whose file gets no chunks, so that the owner fetches the image again. The call is repeated. */
  abandonLink?(link: DeadLink, abortOptions: Abortable): Promise<AbandonedLink>;
  /** Gives this process the right to write its files in the directory again, after a `chmod`. */
  restoreAccess?(abortOptions: Abortable): Promise<void>;
  /** Returns the ids of the instances that read the file through this owner's link. */
  findInstances?(file: LazyOwner & { readonly name: string }, abortOptions: AbortOptions): Promise<readonly string[]>;
}

/**
 * Files that can be read before their chunks are on this host. Laws:
 * - A read of an incomplete file returns verified bytes of the raw image, or nothing.
 * - `open` succeeds only if each chunk is pinned on this host or on a seeder.
 * - A file becomes complete by itself, also after a restart and after its image was deleted. If all its owners
 *   are idle, it only stays able to do that.
 * - A file remains while it has an owner. An owner ends when its link was replaced or removed.
 */
export interface LazyFiles {
  /**
   * Resolves when the file can be read, and will survive a crash. `timeoutMs` goes into `NAME.json`. Idempotent.
   * @throws LazyError; the errors of `ImageFile.describe`
   */
  open(rawImage: RawImage, options: OpenOptions): Promise<{ name: string }>;
  /** Registers the link service of a directory. */
  onComplete(directory: string, linkService: LinkService): void;
  /** The files that are being filled, or have not replaced their links yet. */
  list(abortOptions?: AbortOptions): Promise<readonly LazyFileSummary[]>;
  findReaders(): Promise<LazyReaders>;
}
