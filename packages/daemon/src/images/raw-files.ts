/** The guest view of an image as a file, which is also the only copy of its chunks on this host. */
import { access, constants } from 'node:fs/promises';
import { resolve } from 'node:path';
import { isEmpty, type BytesBySource } from '@quarry/content';
import { createDownload, openDescriptors } from '@quarry/download';
import type { ChunkCounts, DownloadDeps, FoundManifest } from '@quarry/download';
import { beginStoreFile, ImageError, linkStoreFile } from '@quarry/image';
import { shareBlocks } from '@quarry/runtime/linux';
import { codesOf, errorCode, messageOf, type AbortOptions } from '@quarry/runtime';
import { DaemonError } from '../common/daemon-error.ts';

/** The view must be trusted: the file is compared with its digests, and with no hash. */
type View = Pick<FoundManifest, 'record' | 'manifest'>;

interface RawFileOptions extends AbortOptions {
  /**
   * An existing directory on any file system. The store owns the names `*.image` and `*.taken` in it. Default: a
   * directory of the store.
   */
  readonly directory?: string | undefined;
}

export interface RawFiles {
  /**
   * From now on, arriving chunks of the view are written into its file. Copies nothing, and can be repeated. Call it
   * again after a restart. The caller prevents the eviction of the packs.
   * @throws DaemonError DAEMON_DIRECTORY_UNUSABLE; ImageError IMAGE_NO_SPACE, IMAGE_STORE_FAILED, IMAGE_UNKNOWN_PARTS
   */
  begin(view: View, options: RawFileOptions): Promise<void>;
  /**
   * Downloads the missing chunks, and syncs the file. `path` is a second name of it, with mode 0644. The caller renames
   * or removes that name within a minute, and never writes to the file. Chunks that were here before count as `local`.
   * @throws as `begin`, and ImageError IMAGE_CHUNKS_ABSENT, IMAGE_STALLED; the signal's reason
   */
  complete(
    view: View,
    options: RawFileOptions & { readonly onCounts?: ((counts: Readonly<ChunkCounts>) => void) | undefined },
  ): Promise<{ readonly path: string; readonly bytesBySource: BytesBySource }>;
}

/** Number of attempts to complete a file whose chunks turn out to be damaged. */
const MAX_ATTEMPTS = 4;

export function createRawFiles(deps: DownloadDeps): RawFiles {
  const { store } = deps;

  const begin = async (view: View, { directory: given, signal }: RawFileOptions) => {
    const directory = given === undefined ? undefined : await usableDirectory(given);
    const descriptorOf = await openDescriptors(deps, view, { signal });
    await beginStoreFile(deps, view.manifest, descriptorOf, { directory, shareBlocks, signal });
    return { descriptorOf, directory };
  };
  const complete: RawFiles['complete'] = async (view, options) => {
    const { record, manifest } = view;
    const { signal } = options;
    const { descriptorOf, directory } = await begin(view, options);
    const { ref } = record;
    const image = { ref, name: ref, imageBytes: manifest.imageBytes, hash: undefined, format: undefined, version: '' };
    let bytesBySource = { local: 0, peer: 0, seeder: 0, origin: 0 };
    const onCounts = (counts: ChunkCounts): void => {
      bytesBySource = { ...counts.bytesBySource, local: counts.bytesBySource.local + counts.presentBytes };
      options.onCounts?.(counts);
    };
    const find = async (): Promise<FoundManifest> => ({ record, manifest });
    const opened = await createDownload(deps).open(image, {}, { find, into: 'store', signal, onCounts });
    for await (const _ of opened.bytes);
    const path = await linkStoreFile(deps, manifest, descriptorOf, { directory, shareBlocks, signal });
    return { path, bytesBySource };
  };

  return {
    begin: async (view, options) => void (await begin(view, options)),
    async complete(view, options) {
      const { packs } = view.manifest;
      const newPacks = packs.filter((pack) => {
        const present = store.present(pack);
        return !present || isEmpty(present);
      });
      const reference = store.reference(packs);
      try {
        for (let attempt = 1; ; attempt += 1) {
          try {
            return await complete(view, options);
          } catch (error) {
            if (!isDamaged(error) || attempt === MAX_ATTEMPTS) throw error;
          }
        }
      } catch (error) {
        if (!codesOf(error).some((code) => code === 'STORE_DISK_FULL' || code === 'IMAGE_NO_SPACE')) throw error;
        reference.release();
        await store.evict(0, { only: new Set(newPacks) }); // Nova needs the space for the ordinary download
        const message = `there is no space for ${view.record.ref} in ${options.directory ?? 'the store'}. Free some space`;
        throw new ImageError('IMAGE_NO_SPACE', message, { cause: error, canRetry: true });
      } finally {
        reference.release();
      }
    },
  };
}

function isDamaged(error: unknown): boolean {
  return errorCode(error) === 'IMAGE_CHUNKS_ABSENT' && codesOf(error).includes('STORE_CHUNK_ABSENT');
}

async function usableDirectory(directory: string): Promise<string> {
  await access(directory, constants.R_OK | constants.W_OK | constants.X_OK).catch((cause: unknown) => {
    const message = `cannot write image files to ${directory}: ${messageOf(cause)}`;
    throw new DaemonError('DAEMON_DIRECTORY_UNUSABLE', message, { cause, details: { directory } });
  });
  return resolve(directory);
}
