import type { AbortOptions } from '@quarry/runtime';
import type { ImageRef, ManifestId, PackId } from '../ids.ts';
import type { ImageRecord } from '../image-record.ts';
import type { Manifest } from '../manifest.ts';

/**
 * Stores the image records and manifests known to this host. Every implementation must meet this contract:
 * - `putManifest` is idempotent.
 * - `putRecord` keeps the record with the latest publishedAtMs for each ref and publisher, and resolves to whether it
 *   stored the new record. It does not verify signatures, which is the caller's responsibility.
 * - A change is durable by the time its call resolves, unless `isDurable` is false.
 * - After `close`, every call rejects with CACHE_CLOSED.
 */
export interface ImageCatalog {
  putManifest(manifest: Manifest, options?: PutOptions): Promise<void>;
  findManifest(id: ManifestId, abortOptions?: AbortOptions): Promise<Manifest | undefined>;
  putRecord(record: ImageRecord, options?: PutOptions): Promise<boolean>;
  /** Returns all records for a ref, newest first. There is usually only one. */
  findRecords(ref: ImageRef, abortOptions?: AbortOptions): Promise<readonly ImageRecord[]>;
  /**
   * Returns, for each pack in order, the number of records whose manifest uses that pack. The cost is independent of
   * the number of images.
   */
  countUses(packs: readonly PackId[], abortOptions?: AbortOptions): Promise<readonly number[]>;
  /** Returns the number of records that refer to this manifest. */
  countRecords(id: ManifestId, abortOptions?: AbortOptions): Promise<number>;
  /**
   * Yields all records, sorted by ref. This scans the entire catalog, so operations on a single image must not call it.
   */
  listRecords(abortOptions?: AbortOptions): AsyncIterable<ImageRecord>;
  /**
   * Calls the listener with a ref's current records whenever they change. The listener runs after the change has been
   * written, and before the method that made the change resolves. Changes to the same ref are reported in order. The
   * listener must not throw. Returns a function that removes the listener.
   */
  onChange(listener: (ref: ImageRef, records: readonly ImageRecord[]) => void): () => void;
  /**
   * Removes a ref's records, or only those for which `where` returns true, along with their manifests unless another
   * record refers to them. Resolves to the number of records removed.
   */
  removeRecords(
    ref: ImageRef,
    options?: AbortOptions & { readonly where?: ((record: ImageRecord) => boolean) | undefined },
  ): Promise<number>;
}

export interface PutOptions extends AbortOptions {
  /**
   * If false, the call does not wait for the disk. The change then survives a process crash, but survives a power
   * failure only once a later durable change has been made. Default: true.
   */
  readonly isDurable?: boolean | undefined;
}
