/** The daemon components that lazy files depend on, in addition to the cache and the swarm. */
import type { RequestListener } from 'node:http';
import type { ImageRecord, ImageRef } from '@quarry/content';
import type { ImageFileDeps, Trust } from '@quarry/download';
import type { Downloads } from '@quarry/download/history';
import type { Abortable, AbortOptions, DirectoryOperations } from '@quarry/runtime';
import type { RawImage } from './lazy-port.ts';

export interface LazyFilesDeps extends ImageFileDeps {
  readonly trust: Trust;
  readonly downloads: Downloads;
  readonly directoryOperations: DirectoryOperations;
  readonly host: LazyFilesHost;
  readonly images: LazyImages;
  readonly observer: LazyObserver;
}

export interface LazyFilesHost {
  /** Directories that may contain lazy files from a previous run. Their disk might only be mounted later. */
  readonly directories: readonly string[];
  /**
   * Listens on the socket of `lazy-protocol.ts`, accessible only to the daemon's user. Resolves to a function that
   * closes it.
   */
  listen(answer: RequestListener, limits: { readonly maxConnections: number }): Promise<() => Promise<void>>;
  /** Resolves to the number of bytes that Quarry is still allowed to write on a directory's file system. */
  findFreeBytes(directory: string): Promise<number>;
  isDraining(): boolean;
}

export interface LazyImages {
  /**
   * Asks the seeders to retain the chunks of a raw image, even after its image is deleted. The request does not survive
   * a restart.
   */
  keep(rawImage: RawImage): KeptRawImage;
  /**
   * Asks a seeder to sign the image of an untrusted record, and looks up its raw image. Returns undefined if this host
   * cannot obtain one.
   * @throws SwarmError SWARM_NOT_SIGNED
   */
  findSigned(record: ImageRecord, options: Abortable): Promise<RawImage | undefined>;
  /** Whether a seeder has announced that the image was deleted. */
  hasTombstone(record: ImageRecord): boolean;
  /** Removes the raw image of a deleted image from this host. */
  forget(rawImage: RawImage): Promise<unknown>;
  nameOf(image: ImageRef): string;
}

export interface KeptRawImage {
  /**
   * Resolves to true as soon as a seeder retains the entire raw image, or to false if all seeders refuse or time out.
   */
  isKept(options?: AbortOptions): Promise<boolean>;
  release(): void;
}

/** Receives lazy file events. The callbacks must not throw. */
export interface LazyObserver {
  /** Called after a read had to wait for chunks that were not cached on this host. */
  readWaited(durationMs: number): void;
  /** Called if a lazy file from a previous run cannot be resumed. */
  resumeFailed(error: unknown): void;
}
