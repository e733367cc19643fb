/** The daemon's part of `quarry mount`. */
import { readFile, rm } from 'node:fs/promises';
import { join, resolve } from 'node:path';
import { digestHex, digestOf, imageRef } from '@quarry/content';
import { findGuestViewOf } from '@quarry/download';
import { createSemaphore, makeDirectory } from '@quarry/runtime';
import type { Abortable } from '@quarry/runtime';
import { DaemonError } from '../../common/daemon-error.ts';
import { replaceFile } from '../../common/state-file.ts';
import { explained } from '../../images/fetch-to-file.ts';
import { nameInOrigin } from '../../images/image-names.ts';
import { lazySocketPath } from '../../lazy/lazy-protocol.ts';
import type { MountNode } from './index.ts';
import type { MountedFile } from './api.ts';

/** A daemon that has just started has no peers yet. */
const SEARCH_MS = 4000;

interface MountedFiles {
  open(image: string, options: Abortable & { path: string; timeoutMs: number }): Promise<MountedFile>;
  release(path: string): Promise<void>;
}

export function createMountedFiles(node: MountNode): MountedFiles {
  const { config, lazyFiles } = node;
  const directory = join(config.node.dataDirectory, 'mounts');
  const oneAtATime = createSemaphore(1);
  /** Has the name of the lazy file of a path. A killed command cannot release its file, but the next one there does. */
  const notePath = (path: string): string => join(directory, `${digestHex(digestOf(Buffer.from(path)))}.mount`);
  const release = async (path: string, except?: string): Promise<void> => {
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
      const view = await findGuestViewOf(node, image, { signal, searchMs: SEARCH_MS }).catch((error: unknown) => {
        throw explained(error, node.peerOfKey);
      });
      if (!view)
        throw new DaemonError(
          'DAEMON_IMAGE_NOT_FOUND',
          `no trusted seeder offers the raw form of the image ${text}. Seed the image, or use "quarry fetch". If a seeder has refused the image, its log has the reason`,
        );
      node.noteAsked(image);
      const { id: name, imageBytes: bytes } = view.manifest;
      await oneAtATime.run(async () => {
        await makeDirectory(directory, { mode: 0o700 });
        await release(path, name);
        await replaceFile(notePath(path), name);
        await lazyFiles.open(view, { directory, label: path, timeoutMs, signal });
      });
      return { image, name, bytes, directory, socket: resolve(lazySocketPath(config.control.socket)) };
    },
    release: (path) => oneAtATime.run(() => release(path)),
  };
}
