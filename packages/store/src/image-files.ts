import { open, rm, stat, copyFile, link } from 'node:fs/promises';
import { dirname, join } from 'node:path';
import { isEmpty, packBytes, hasChunk } from '@quarry/content';
import type { ImageExtent, PackPlaces, ImageFileRoom } from '@quarry/content';
import { createSemaphore, errorCode, fileState, syncDirectory } from '@quarry/runtime';
import type { Clock } from '@quarry/runtime';
import { randomUUID } from 'node:crypto';
import { constants } from 'node:fs';
import type { FileHandle } from 'node:fs/promises';
import { createKeyedLock } from './calls.ts';
import { ioError } from './errors.ts';
import { dropIfChanged } from './files-to-packs.ts';
import { writeFully } from './handle-pool.ts';
import type { PackStoreParts } from './pack-store-parts.ts';
import { recallLoans } from './pack-table.ts';
import type { KnownPack } from './pack-table.ts';
import { isWhole } from './present-chunks.ts';
import { FILLING, isFilling, packSource, placesOf } from './source-files.ts';
import type { PackSource } from './source-files.ts';
import { imageFile, PRIVATE_FILE, namesIn } from './store-directory.ts';

/**
 * Files of whole images in the store. Each chunk is at its place in the image, so that a fetched image needs no copy.
 *   begin      new chunks of some packs are written into the file
 *   hand over  the caller gets a second name of the file. The store does not write to it any more, and reads it only
 *              while it is unchanged
 *   sweep      deletes files without packs, and the store's name of files that the caller has changed
 */
export interface ImageFiles {
  /** See PackStore.beginImage. */
  begin(image: ImageExtent, packs: readonly PackPlaces[]): Promise<void>;
  /** See PackStore.handOverImage. */
  handOver(image: ImageExtent, complete: Complete): Promise<string>;
  sweep(): Promise<void>;
}

/** A caller has this long to move a file away. */
const TAKE_WITHIN_MS = 60_000;

export function createImageFiles(
  parts: Pick<
    PackStoreParts,
    'known' | 'files' | 'sources' | 'marks' | 'lifecycle' | 'batcher' | 'holds' | 'directory'
  > & {
    readonly clock: Clock;
  },
): ImageFiles {
  const { known, files, marks, lifecycle } = parts;
  const { images } = parts.directory;
  /** Prevents a sweep while a file is created. */
  const changing = createSemaphore(1);
  const handOver = createHandOver(parts);

  /** Whether the caller may still be going to move the file. */
  const isRecent = async (path: string): Promise<boolean> => {
    const { ctimeMs } = await stat(path).catch(() => ({ ctimeMs: -Infinity }));
    return parts.clock.wallMs() - ctimeMs < TAKE_WITHIN_MS;
  };
  /**
   * Returns false if the name cannot be removed, for example because the new owner made the file immutable (`chattr
   * +i`).
   */
  const remove = async (path: string): Promise<boolean> => {
    files.forget(path);
    return await rm(path, { force: true }).then(
      () => true,
      () => false,
    );
  };
  const makeFile = async (path: string, bytes: number): Promise<void> => {
    const file = await open(path, 'wx', PRIVATE_FILE);
    try {
      await file.truncate(bytes);
    } finally {
      await file.close();
    }
    await syncDirectory(images);
  };
  const place = async (
    path: string,
    { imageBytes, dataBytes }: ImageExtent,
    packs: ReadonlyMap<KnownPack, PackPlaces>,
  ): Promise<void> => {
    const isFree = ({ hasFile, presence }: KnownPack): boolean =>
      !hasFile && !presence.source && isEmpty(presence.present);
    const earlier = known.inFile(path);
    if (earlier.some(({ presence }) => !isFilling(presence.source))) return;
    let bytes = 0;
    for (const [pack, { descriptor }] of packs)
      if (isFree(pack) || earlier.includes(pack)) bytes += packBytes(descriptor);
    if (bytes < MIN_PART * dataBytes) return;
    if (earlier.length === 0) {
      // If a record names chunks of an earlier file with this name, they would be zeros after a crash.
      for (const pack of packs.keys()) await marks.settle(pack);
      if (!(await remove(path))) return; // then the packs get their own files
      await makeFile(path, imageBytes);
    }
    for (const [pack, { descriptor, positions }] of packs)
      if (isFree(pack)) pack.presence.source = packSource({ path, state: FILLING }, descriptor, positions);
  };
  return {
    async begin(image, packs) {
      const path = imageFile(images, image.name);
      const entered = new Map<KnownPack, PackPlaces>();
      try {
        for (const places of packs) entered.set(await lifecycle.enter(places.descriptor), places);
        await changing.run(() => place(path, image, entered));
      } catch (error) {
        throw ioError(error, `beginning ${path}`, { path });
      } finally {
        for (const pack of entered.keys()) lifecycle.leave(pack);
      }
    },
    handOver: (image, complete) => handOver.run(image, complete),
    sweep: () =>
      changing.run(async () => {
        const names = await namesIn(images);
        if (names.length === 0) return;
        for (const pack of known.all())
          if (dirname(pack.presence.source?.path ?? '') === images) await dropIfChanged(parts, pack);
        const used = known.sourcePaths();
        for (const name of names) {
          const path = join(images, name);
          if (handOver.isCopying(path) || (name.endsWith(TAKEN) ? await isRecent(path) : used.has(path))) continue;
          await remove(path);
        }
      }),
  };
}

/** Gives a caller its own name for the file of an image, or a copy if that is impossible. */
export interface HandOver {
  /** See PackStore.handOverImage. */
  run(image: ImageExtent, complete: Complete): Promise<string>;
  isCopying(path: string): boolean;
}

/** Writes the remaining chunks. */
export type Complete = (room: ImageFileRoom) => Promise<void>;

/** Suffix of the second names. */
export const TAKEN = '.taken';
/**
 * Minimum part of the data of an image that its packs must have. The store counts only the bytes of packs, and not
 * other data in the file.
 */
export const MIN_PART = 0.9;

export function createHandOver(
  parts: Pick<PackStoreParts, 'known' | 'files' | 'marks' | 'lifecycle' | 'batcher' | 'holds' | 'directory'>,
): HandOver {
  const { known, files, marks, lifecycle, batcher, holds } = parts;
  const { images } = parts.directory;
  const handing = createKeyedLock<string>();
  const copying = new Set<string>();

  /** Returns the packs of a file if it can be handed over: only the store writes to it, and all packs are complete. */
  const wholePacks = (path: string, { dataBytes }: ImageExtent): KnownPack[] => {
    const packs = known.inFile(path);
    const bytes = packs.reduce((sum, { presence }) => sum + presence.presentBytes, 0);
    if (bytes < MIN_PART * dataBytes) return [];
    const isUsable = ({ isHidden, presence }: KnownPack): boolean =>
      !isHidden && isFilling(presence.source) && isWhole(presence);
    return packs.every(isUsable) ? packs : [];
  };
  const isReady =
    (path: string): ImageFileRoom['isReady'] =>
    (descriptor, firstChunk, count, offset) => {
      const { source, unhashed } = known.findAny(descriptor.id)?.presence ?? {};
      if (source?.path !== path) return false;
      for (let chunk = firstChunk; unhashed && chunk < firstChunk + count; chunk += 1)
        if (hasChunk(unhashed, chunk)) return false;
      const [place, ...others] = placesOf(source, descriptor, { first: firstChunk, count });
      return place?.position === offset && others.length === 0;
    };
  /**
   * Returns a unique name, even if another container uses the same store. The caller moves away the file with this
   * name.
   */
  const newName = (): string => join(images, `${randomUUID()}${TAKEN}`);
  /** For images whose packs are in other files. */
  const copy = async ({ imageBytes }: ImageExtent, complete: Complete): Promise<string> => {
    const path = newName();
    copying.add(path);
    const file = await open(path, 'wx', PRIVATE_FILE);
    try {
      await file.truncate(imageBytes);
      await complete({ ...roomIn(file), isReady: () => false });
      return path;
    } catch (error) {
      await rm(path, { force: true });
      throw error;
    } finally {
      await file.close();
      copying.delete(path);
    }
  };
  /** Returns undefined if the file cannot be handed over. */
  const giveAway = async (path: string, image: ImageExtent, complete: Complete): Promise<string | undefined> => {
    const packs = wholePacks(path, image);
    if (packs.length === 0) return undefined;
    // Pinned packs must remain when the new owner changes the file.
    if (packs.some(({ id }) => holds.isPinned(id))) return undefined;
    /** Damaged chunks may have been dropped meanwhile. */
    const isWholeStill = (): boolean => wholePacks(path, image).length === packs.length;
    for (const pack of packs) pack.users += 1;
    try {
      await recallLoans(packs); // a late write would change the file of the new owner
      const state = await files.use(path, { create: false }, async (handle) => {
        await complete({ ...roomIn(handle), isReady: isReady(path) }).finally(() => files.markWritten(path));
        return fileState(await handle.stat({ bigint: true }));
      });
      if (!isWholeStill()) return undefined;
      const taken = newName();
      // On XFS and btrfs both files share their blocks until one of them changes.
      const isShared = await copyFile(path, taken, constants.COPYFILE_FICLONE_FORCE).then(
        () => true,
        () => false,
      );
      if (isShared) return taken;
      if (!isWholeStill()) return undefined;
      // Saves the records first. After a crash, data of the new owner must not count as chunks.
      for (const pack of packs) {
        pack.presence.source = { ...(pack.presence.source as PackSource), state };
        marks.noteWritten(pack);
      }
      batcher.noteWritten(0);
      await batcher.sync();
      await recallLoans(packs); // earlier readers do not check whether the file has changed
      files.forget(path);
      return await link(path, taken).then(
        () => taken,
        () => undefined, // the file system has no hard links
      );
    } catch (error) {
      if (errorCode(error) === 'ENOENT') return undefined; // an operator deleted the file
      throw error;
    } finally {
      for (const pack of packs) lifecycle.leave(pack);
    }
  };
  return {
    async run(image, complete) {
      const path = imageFile(images, image.name);
      return (await handing.run(path, () => giveAway(path, image, complete))) ?? (await copy(image, complete));
    },
    isCopying: (path) => copying.has(path),
  };
}

function roomIn(file: FileHandle): Pick<ImageFileRoom, 'fd' | 'write'> {
  return { fd: file.fd, write: (bytes, offset) => writeFully(file, bytes, offset) };
}
