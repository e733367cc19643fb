/** The services of the daemon that the preparation of base files and disks uses. */
import type { ImageReads, ImageRef, Manifest, Swarm } from '@quarry/content';
import type { ImageFileDeps, ManifestDeps } from '@quarry/download';
import type { Downloads } from '@quarry/download/records';
import type { LazyFiles } from '@quarry/files';
import type { GlanceImage } from '@quarry/gateway';
import type { Compute } from '@quarry/image';
import type { FileNames } from '@quarry/runtime';
import type { NovaApi } from '../nova-api.ts';
import type { DiskWriter } from '../writer/disk-writer.ts';
import type { BaseDigests } from './base-digests.ts';

export type PreparerDeps = ImageFileDeps &
  ManifestDeps & {
    readonly swarm: Pick<Swarm, 'awaitSignature'>;
    /** Whether this host can ask a seeder for the image now. */
    readonly hasSeeder: (image: ImageRef) => boolean;
    readonly compute: Pick<Compute, 'blocks' | 'digests' | 'digestRanges'>;
    readonly baseDigests: BaseDigests;
    readonly downloads: Downloads;
    readonly reads: ImageReads;
    readonly space: PreparerSpace;
    readonly writer: DiskWriter;
    readonly fileNames: Pick<FileNames, 'remove'>;
    /** Undefined: no disks are prepared. */
    readonly nova: NovaApi | undefined;
    readonly lazyFiles: Pick<LazyFiles, 'open'>;
    /** Whether an operator has brought the image to this host, but not this raw image of it. */
    readonly isBroughtWithoutRawImage: (image: ImageRef, rawImage: Manifest) => Promise<boolean>;
    readonly observer: PreparerObserver;
    readonly settings: PreparerSettings;
    /** The limit on reads from Glance in bytes per second. Default: none. */
    readonly originLimit?: () => number;
    /** See `planMsFor`. */
    readonly planMs: number;
  };

/**
 * The space of this host. Chunks that the cache can evict count as free. On the disk of the instances, so does the space
 * that the cache leaves to other programs, because Nova would need more of it without Quarry.
 */
export interface PreparerSpace {
  /** Whether the cache is on the file system of Nova's base files. */
  isShared(): Promise<boolean>;
  /** Sets room aside for chunks that will be pinned, until the result is disposed. Undefined: they do not fit. */
  reserveInCache(bytes: number): Promise<Disposable | undefined>;
  /** Whether Quarry may write this many more bytes to the file system of Nova's base files. */
  fitsOnDisk(bytes: number): Promise<boolean>;
  /** Evicts images until that file system has this many bytes free, as far as that is possible. Never rejects. */
  evictFor(bytes: number): Promise<void>;
}

interface PreparerSettings {
  /** Nova's `instances_path`, as an absolute path. */
  readonly instancesPath: string;
  /** Whether guests start on lazy files. The file of a shelved snapshot has no guest, and is lazy if it can be. */
  readonly isLazy: boolean;
  readonly readTimeoutMs: number;
}

export interface Placed {
  readonly durationMs: number;
  /** Bytes that came from other hosts before Nova got the file. */
  readonly fetchedBytes: number;
}

/** Must not throw. */
export interface PreparerObserver {
  placedBase(image: GlanceImage, placed: Placed & { readonly isLazy: boolean }): void;
  preparedDisk(snapshot: GlanceImage, placed: Placed): void;
  /** Nova gets the ordinary download instead. */
  declined(what: 'base' | 'disk'): void;
}
