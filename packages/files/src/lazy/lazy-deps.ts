/** The parts of the daemon that lazy files need, besides the cache and the swarm. */
import type { RequestListener } from 'node:http';
import type { ImageRecord, ImageRef } from '@quarry/content';
import type { ImageFileDeps, Trust } from '@quarry/download';
import type { Downloads } from '@quarry/download/records';
import type { Abortable, AbortOptions, FileNames } from '@quarry/runtime';
import type { RawImage } from './lazy-port.ts';

export interface LazyFilesDeps extends ImageFileDeps {
  readonly trust: Trust;
  readonly downloads: Downloads;
  readonly fileNames: FileNames;
  readonly host: LazyFilesHost;
  readonly images: LazyImages;
  readonly observer: LazyObserver;
}

export interface LazyFilesHost {
  /** The directories in which an earlier run may have left lazy files. Their disk may be mounted later. */
  readonly directories: readonly string[];
  /** Serves the socket of `lazy-protocol.ts` for the user of the daemon only. Resolves to a function that closes it. */
  listen(answer: RequestListener, limits: { readonly maxConnections: number }): Promise<() => Promise<void>>;
  /** Resolves to the number of bytes that Quarry may still write on the file system of a directory. */
  findFreeBytes(directory: string): Promise<number>;
  isDraining(): boolean;
}

export interface LazyImages {
  /**
   * Asks the seeders to keep the chunks of a raw image, also after its image is deleted. A restart ends the request.
   */
  keep(rawImage: RawImage): KeptRawImage;
  /**
   * Has a seeder sign the image of an untrusted record, and finds its raw image. Undefined if this host does not get
   * one.
   * @throws SwarmError SWARM_NOT_SIGNED
   */
  findSigned(record: ImageRecord, options: Abortable): Promise<RawImage | undefined>;
  /** Whether a seeder has announced the deletion of the image. */
  hasTombstone(record: ImageRecord): boolean;
  /** Deletes the raw image of a deleted image on this host. */
  forget(rawImage: RawImage): Promise<unknown>;
  nameOf(image: ImageRef): string;
}

export interface KeptRawImage {
  /**
   * Resolves to true as soon as a seeder keeps the whole raw image. False: all have said no, or do not answer in time.
   */
  isKept(options?: AbortOptions): Promise<boolean>;
  release(): void;
}

/** Receives the events of lazy files. Must not throw. */
export interface LazyObserver {
  /** A read has waited for chunks that were not on this host. */
  readWaited(durationMs: number): void;
  /** A file of an earlier run cannot be served. */
  resumeFailed(error: unknown): void;
}
