/** The daemon services needed to prepare base files and disks. */
import type { OriginReadLimiter, ImageRef, Manifest, Swarm } from '@quarry/content';
import type { ImageFileDeps, ManifestDeps } from '@quarry/download';
import type { Downloads } from '@quarry/download/history';
import type { LazyFiles } from '@quarry/files';
import type { GlanceImage } from '@quarry/gateway';
import type { Compute } from '@quarry/image';
import type { Abortable, DirectoryOperations } from '@quarry/runtime';
import type { NovaApi } from '../nova-api.ts';
import type { DiskWriter } from '../writer/disk-writer.ts';
import type { BaseDigests } from './base-digests.ts';
import type { DiskFingerprint } from './disk-fingerprint.ts';

export type PreparerDeps = ImageFileDeps &
  ManifestDeps & {
    readonly swarm: Pick<Swarm, 'awaitSignature'>;
    /** Whether this host can currently request the image from a seeder. */
    readonly hasSeeder: (image: ImageRef) => boolean;
    /** The contents that a seeder confirms as public for this ID, if any. Rejects only with the signal's reason. */
    readonly wasPublic: (image: ImageRef, options: Abortable) => Promise<DiskFingerprint | undefined>;
    readonly compute: Pick<Compute, 'blocks' | 'digests' | 'digestRanges'>;
    readonly baseDigests: BaseDigests;
    readonly downloads: Downloads;
    readonly reads: OriginReadLimiter;
    readonly space: PreparerSpace;
    readonly writer: DiskWriter;
    readonly directoryOperations: Pick<DirectoryOperations, 'remove'>;
    /** Undefined if prepared disks are disabled. */
    readonly nova: NovaApi | undefined;
    readonly lazyFiles: Pick<LazyFiles, 'open'>;
    /** Whether an operator has prefetched or pinned the image on this host without this raw image. */
    readonly isPrefetchedWithoutRawImage: (image: ImageRef, rawImage: Manifest) => Promise<boolean>;
    readonly observer: PreparerObserver;
    readonly settings: PreparerSettings;
    /** The timeout for each step of a plan. See `planMsFor`. */
    readonly planMs: number;
  };

/**
 * Disk space accounting for this host. Chunks that the cache can evict count as free. On the file system that holds the
 * instances, so does the space that the cache leaves for other programs, because Nova's own download would use even
 * more of it.
 */
export interface PreparerSpace {
  /** Whether the cache is on the same file system as Nova's base files. */
  isShared(): Promise<boolean>;
  /**
   * Reserves cache space for chunks that will be pinned, until the result is disposed. Resolves to undefined if they do
   * not fit.
   */
  reserveInCache(bytes: number): Promise<Disposable | undefined>;
  /** Whether Quarry is allowed to write this many more bytes to the file system that holds Nova's base files. */
  fitsOnDisk(bytes: number): Promise<boolean>;
  /**
   * Evicts images until the file system that holds Nova's base files has this many bytes free, or as close to that as
   * possible. Never rejects.
   */
  evictFor(bytes: number): Promise<void>;
}

interface PreparerSettings {
  /** Nova's `instances_path`, as an absolute path. */
  readonly instancesPath: string;
  /**
   * Whether guests boot from lazy files. No guest opens the base file of a shelve snapshot, so that file is lazy
   * whenever possible, regardless of this setting.
   */
  readonly isLazy: boolean;
  readonly readTimeoutMs: number;
}

export interface Placed {
  readonly durationMs: number;
  /** Bytes received from other hosts before the file was handed to Nova. */
  readonly fetchedBytes: number;
}

/** Receives the outcome of each preparation. Its methods must not throw. */
export interface PreparerObserver {
  /** Called for each image that Nova did not have to download, including the base image of a prepared disk. */
  replacedDownload(image: GlanceImage): void;
  placedBase(image: GlanceImage, placed: Placed & { readonly isLazy: boolean }): void;
  preparedDisk(snapshot: GlanceImage, placed: Placed): void;
  /** Called when the file of a base image has blocks that are unreadable or differ from the signed image. */
  foundDamagedBase(image: ImageRef, path: string): void;
  /** Called when Nova falls back to the ordinary download. */
  declined(what: 'base' | 'disk'): void;
}
