import { basename, dirname } from 'node:path';
import { novaLazyDirectory } from '@quarry/files/protocol';
import { createDirectoryOperations, within, type Clock, type DirectoryOperations } from '@quarry/runtime';
import type { NameChange, DiskWriter } from './writer/disk-writer.ts';

/** Timeout for each call, so that a hung disk writer does not block the cache's work on other files indefinitely. */
const CALL_MS = 60_000;

/**
 * Delegates directory operations in `_base/quarry` to the disk writer, and performs all others in this process.
 * Paths must be absolute.
 */
export function createNovaDirectoryOperations(
  { writer, clock }: { readonly writer: Pick<DiskWriter, 'changeName'>; readonly clock: Clock },
  instancesPath: string,
): DirectoryOperations {
  const send = (action: keyof DirectoryOperations, path: string, more: Partial<NameChange> = {}): Promise<void> =>
    within(clock, CALL_MS, undefined, (options) =>
      writer.changeName({ action, name: basename(path), ...more }, options),
    );
  const ofNova: DirectoryOperations = {
    create: (path) => send('create', path),
    replace: (path, content) => send('replace', path, { content: [content] }),
    link: (path, newPath) => send('link', path, { newName: basename(newPath) }),
    rename: (path, newPath) => send('rename', path, { newName: basename(newPath) }),
    remove: (path) => send('remove', path),
  };
  const own = createDirectoryOperations();
  const namesAt = (path: string): DirectoryOperations =>
    dirname(path) === novaLazyDirectory(instancesPath) ? ofNova : own;
  return {
    create: (path) => namesAt(path).create(path),
    replace: (path, content) => namesAt(path).replace(path, content),
    link: (path, newPath) => namesAt(path).link(path, newPath),
    rename: (path, newPath) => namesAt(path).rename(path, newPath),
    remove: (path) => namesAt(path).remove(path),
  };
}
