/** The daemon's part of `quarry mount`. Each path with a `MountNote` owns the lazy file that the note names. */
import { resolve } from 'node:path';
import { imageRef } from '@quarry/content';
import type { LazyFiles } from '@quarry/files';
import { lazySocketPath, mountsDirectory, readMountNote, saveMountNote } from '@quarry/files/protocol';
import type { MountedFile, MountNote } from '@quarry/files/protocol';
import { createKeyedSemaphore, makeDirectory } from '@quarry/runtime';
import type { Abortable } from '@quarry/runtime';
import { DaemonError } from '../../common/daemon-error.ts';
import { nameInOrigin } from '../../images/image-names.ts';
import type { Base } from '../../node/base.ts';
import type { Images } from '../../node/open-images.ts';
import type { MountRequest } from './api.ts';
import { findDisk, type FindDiskDeps } from './find-disk.ts';
import { freePath, refuseReaders } from './free-path.ts';

type MountDeps = FindDiskDeps &
  Pick<Base & Images, 'config' | 'names' | 'origin' | 'noteRequested'> & { readonly lazyFiles: LazyFiles };

interface MountedFiles {
  open(request: MountRequest, options: Abortable): Promise<MountedFile>;
  free(path: string): Promise<{ wasKept: boolean }>;
  /** Releases what a crash has left, and what the operator has freed while the daemon was down. Never rejects. */
  sweep(): Promise<void>;
}

export function createMountedFiles(node: MountDeps): MountedFiles {
  const { config, lazyFiles, logger } = node;
  const directory = mountsDirectory(config.node.dataDirectory);
  const socket = resolve(lazySocketPath(config.control.socket));
  const exclusively = createKeyedSemaphore(1);
  const viewsOf = (path: string) =>
    lazyFiles.ownersIn(directory).flatMap(({ label, view }) => (label === path ? view : []));
  const releaseUnnoted = async (path: string): Promise<void> => {
    const note = await readMountNote(directory, path);
    for (const { manifest } of viewsOf(path))
      if (manifest.id !== note?.name) await lazyFiles.release(manifest.id, { directory, label: path });
  };

  const open: MountedFiles['open'] = async ({ image: text, path, timeoutMs, lastName }, { signal }) => {
    if (!(timeoutMs >= 1 && timeoutMs < Infinity))
      throw new DaemonError('DAEMON_BAD_REQUEST', '"timeoutMs" must be a positive number');
    const note = await readMountNote(directory, path);
    const image = imageRef(await findImageId(node, text, note, { signal }));
    const kept = note?.image === image ? note : undefined;
    if (!kept) await refuseReaders(directory, path);
    const neededName = note ? kept?.name : lastName;
    const known = viewsOf(path).find(({ manifest }) => manifest.id === neededName);
    const view = known ?? (await findDisk(node, image, { signal }));
    const { id: name, imageBytes: bytes } = view.manifest;
    if (neededName !== undefined && name !== neededName) {
      const message = `this host has lost the disk of ${path}, and ${text} may be another one. If no overlay needs the old disk, run "quarry free-mount ${path}"`;
      throw new DaemonError('DAEMON_MOUNT_LOCKED', message, { details: { image, path } });
    }
    node.noteRequested(image);
    await makeDirectory(directory, { mode: 0o700 });
    let isKept = true;
    const onUnkept = (): void => void (isKept = false);
    try {
      await lazyFiles.open(view, { directory, label: path, timeoutMs, signal, onUnkept });
      await saveMountNote(directory, { path, image, name, aliases: [...new Set(kept?.aliases).add(text)] });
    } finally {
      await releaseUnnoted(path);
    }
    const earlier = compareNames(note?.name ?? lastName, name);
    return { image, name, bytes, isKept, isRestored: !note && earlier === 'same', earlier, directory, socket };
  };

  return {
    open: (request, options) => exclusively(request.path, () => open(request, options), options),
    free: (path) =>
      exclusively(path, async () => {
        const result = await freePath(directory, path);
        await releaseUnnoted(path);
        return result;
      }),
    async sweep() {
      for (const { label: path } of lazyFiles.ownersIn(directory))
        await exclusively(path, () => releaseUnnoted(path)).catch((error: unknown) =>
          logger.warn('cannot check a kept mount. "quarry free-mount" removes it', { path, error }),
        );
    },
  };
}

/** A text keeps the meaning that it has had for the path, so a restart asks no other host. */
async function findImageId(node: MountDeps, text: string, note: MountNote | undefined, options: Abortable) {
  if (note && [note.image, ...note.aliases].includes(text)) return note.image;
  const named = await node.names.find(text, options);
  return named === text ? await nameInOrigin(node.origin, text, options) : named;
}

function compareNames(earlier: string | undefined, name: string): MountedFile['earlier'] {
  if (earlier === undefined) return 'none';
  return earlier === name ? 'same' : 'other';
}
