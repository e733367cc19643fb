import type { ImageHash } from '@quarry/content';
import { errorCode, messageOf, type Logger } from '@quarry/runtime';
import type { ImageService, PendingImage, ReadUpload, Uploader } from '../ports.ts';
import { notShared, type StoredMetadata } from './stored-metadata.ts';

/** The result of ingesting an upload. */
export interface SeedingEnd {
  readonly isSeeded: boolean;
  /** The error code, if the image was not cached. */
  readonly reason: string | undefined;
}

/** The ingest of an upload into the cache. If the ingest fails, the upload is not affected. */
export interface Seeding {
  /** Bytes that the ingest has read so far. */
  readBytes(): number;
  /**
   * Signals that Glance has accepted the upload. If Glance reports the same size, the image is offered to the seeders
   * with Glance's hash.
   */
  accept(): void;
  /** Signals that the upload is blocked because the ingest is not reading. */
  hurry(): void;
  /** Aborts the ingest and deletes its data. */
  refuse(reason: unknown): void;
  /** Resolves once the image has been published or all of its data has been discarded. */
  readonly ended: Promise<SeedingEnd>;
}

export interface SeedingDeps {
  readonly images: Pick<ImageService, 'ingest'>;
  readonly logger: Logger;
  readonly stored: Pick<StoredMetadata, 'find'>;
  readonly uploader: Omit<Uploader, 'overdue'>;
}

export function startSeeding(
  { images, logger, stored, uploader }: SeedingDeps,
  image: PendingImage,
  read: ReadUpload,
): Seeding {
  const refusing = new AbortController();
  const { signal } = refusing;
  let accept: () => void = () => {};
  const accepted = new Promise<void>((resolve, reject) => {
    accept = resolve;
    signal.addEventListener('abort', () => reject(signal.reason), { once: true });
  });
  accepted.catch(() => {}); // the ingest can fail before it awaits this promise

  const overdue = Promise.withResolvers<Awaited<Uploader['overdue']>>();
  const hurry = (): void => overdue.resolve('blocked');
  const finish = (): void => overdue.resolve('finished');
  accepted.then(finish, finish);

  const confirm = async (uploadedBytes: number): Promise<ImageHash> => {
    await accepted;
    const metadata = await stored.find({ signal });
    const refuse = (why: string): Error => notShared(image.ref, why);
    if (metadata.status !== 'active') throw refuse(`its status in Glance is ${metadata.status}`);
    if (metadata.dedupScope !== image.dedupScope) throw refuse('its owner changed');
    const { hash, imageBytes } = metadata;
    if (imageBytes !== uploadedBytes)
      throw refuse(`Glance reports ${imageBytes} bytes, but ${uploadedBytes} were uploaded`);
    if (!hash) throw refuse('Glance reports no hash that Quarry supports');
    signal.throwIfAborted();
    return hash;
  };

  let readBytes = 0;
  const counted: ReadUpload = async function* (pool) {
    for await (const block of read(pool)) {
      readBytes += block.length;
      yield block;
    }
  };
  const ingest = async (): Promise<SeedingEnd> => {
    try {
      await images.ingest(image, counted, { confirm, uploader: { ...uploader, overdue: overdue.promise }, signal });
      return { isSeeded: true, reason: undefined };
    } catch (error) {
      const why = signal.aborted ? (signal.reason as unknown) : error;
      const message = messageOf(why);
      logger.info('uploaded image was not cached', { image: image.ref, code: errorCode(why), message });
      return { isSeeded: false, reason: errorCode(why) ?? 'unknown' };
    }
  };
  return { readBytes: () => readBytes, accept, hurry, refuse: (reason) => refusing.abort(reason), ended: ingest() };
}
