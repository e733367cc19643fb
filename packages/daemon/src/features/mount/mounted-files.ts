/** The daemon's part of `quarry mount`. */
import { readFile, rm } from 'node:fs/promises';
import { join, resolve } from 'node:path';
import { digestHex, digestOf, imageRef } from '@quarry/content';
import type { ImageRef } from '@quarry/content';
import { findGuestViewOf, findSignedImage, openImageFile } from '@quarry/download';
import type { FindImageDeps, FoundManifest, ImageFileDeps } from '@quarry/download';
import type { LazyFiles } from '@quarry/files';
import { lazySocketPath, mountsDirectory } from '@quarry/files/protocol';
import type { MountedFile } from '@quarry/files/protocol';
import { createSemaphore, makeDirectory, replaceFile } from '@quarry/runtime';
import type { Abortable } from '@quarry/runtime';
import { DaemonError } from '../../common/daemon-error.ts';
import { findFormats, SIGNATURE_BYTES } from '@quarry/content';
import { explained } from '../../images/explained.ts';
import { nameInOrigin } from '../../images/image-names.ts';
import type { Cluster } from '../../node/open-cluster.ts';
import type { Base } from '../../node/open-disk.ts';
import type { Images } from '../../node/open-images.ts';

type MountDeps = FindImageDeps &
  ImageFileDeps &
  Pick<Base, 'config'> &
  Pick<Cluster, 'peerOfKey'> &
  Pick<Images, 'names' | 'origin' | 'noteRequested'> & { readonly lazyFiles: LazyFiles };

/** A daemon that has just started has no peers yet. */
const SEARCH_MS = 4000;

interface MountedFiles {
  open(image: string, options: Abortable & { path: string; timeoutMs: number }): Promise<MountedFile>;
  release(path: string): Promise<void>;
}

export function createMountedFiles(node: MountDeps): MountedFiles {
  const { config, lazyFiles } = node;
  const directory = mountsDirectory(config.node.dataDirectory);
  const oneAtATime = createSemaphore(1);
  /** Has the name of the lazy file of a path. A killed command cannot release its file, but the next one there does. */
  const notePath = (path: string): string => join(directory, `${digestHex(digestOf(Buffer.from(path)))}.mount`);
  const release = async (path: string, except?: string): Promise<void> => {
    // Without a readable note there is no name to release. The first mount of a path has none.
    const name = await readFile(notePath(path), 'utf8').catch(() => undefined);
    if (name === undefined || name === except) return;
    await lazyFiles.release(name, { directory, label: path });
    await rm(notePath(path));
  };
  return {
    async open(text, { path, timeoutMs, signal }) {
      if (!(timeoutMs >= 1 && timeoutMs < Infinity))
        throw new DaemonError('DAEMON_BAD_REQUEST', '"timeoutMs" must be a positive number');
      const named = await node.names.find(text, { signal });
      const image = imageRef(named === text ? await nameInOrigin(node.origin, text, { signal }) : named);
      const guestView = await findGuestViewOf(node, image, { signal, searchMs: SEARCH_MS }).catch((error: unknown) => {
        throw explained(error, node.peerOfKey);
      });
      await makeDirectory(directory, { mode: 0o700 });
      const view = guestView ?? (await findRawImage(node, image, { signal }));
      if (!view)
        throw new DaemonError(
          'DAEMON_IMAGE_NOT_FOUND',
          `no trusted seeder has the raw form of the image ${text} yet. A seeder converts an image after it has read it, which can take minutes: try again when its log says "guest view published". If it has refused the image, its log has the reason. "quarry fetch" needs no raw form`,
          { details: { image }, canRetry: true },
        );
      node.noteRequested(image);
      const { id: name, imageBytes: bytes } = view.manifest;
      let isKept = true;
      const onUnkept = (): void => void (isKept = false);
      await oneAtATime.run(async () => {
        await release(path, name);
        await replaceFile(notePath(path), name);
        await lazyFiles.open(view, { directory, label: path, timeoutMs, signal, onUnkept });
      });
      return { image, name, bytes, isKept, directory, socket: resolve(lazySocketPath(config.control.socket)) };
    },
    release: (path) => oneAtATime.run(() => release(path)),
  };
}

/** A raw disk or an ISO needs no conversion, so it can stand in for a missing guest view. */
export async function findRawImage(
  node: FindImageDeps & ImageFileDeps,
  ref: ImageRef,
  { signal }: Abortable,
): Promise<FoundManifest | undefined> {
  const isRaw = (format = 'raw'): boolean => format === 'raw' || format === 'iso';
  const found = await findSignedImage(node, ref, { signal });
  if (!found || !isRaw(found.format) || found.manifest.imageBytes === 0) return undefined;
  await using file = openImageFile(node, found);
  const range = { from: 0, to: Math.min(found.manifest.imageBytes, SIGNATURE_BYTES) };
  const head = Buffer.concat(await Array.fromAsync(file.read([range], { signal })));
  return findFormats(head).every(isRaw) ? found : undefined;
}
