import type { Dirent } from 'node:fs';
import { readdir } from 'node:fs/promises';
import { resolve } from 'node:path';
import { imageRef } from '@quarry/content';
import type { ImageRef, ListOptions, Origin, OriginImage } from '@quarry/content';
import { errorCode, isCodedError, type Clock } from '@quarry/runtime';
import { findHoles } from '@quarry/runtime/linux';
import { createCallScope, type Call } from './call-scope.ts';
import { closeImageFile, openImageFile, rangeOf, readImageFile, waitIn } from './image-file.ts';
import { changedError, originDefaults, OriginError } from './options.ts';

export interface DirectoryOriginOptions {
  /** The directory whose regular files are served as images. Subdirectories are reported as skipped. */
  readonly directory: string;
  /** Timeout for a single read, because a network file system can hang. */
  readonly idleTimeoutMs?: number;
}

/**
 * Creates an origin that serves the files in a directory as images, identified by file name. Dotfiles are ignored
 * because they are often unfinished uploads. Users should move only complete files into the directory, because reading
 * a file that changes fails with ORIGIN_CHANGED.
 */
export function createDirectoryOrigin(
  { clock }: { readonly clock: Clock },
  { directory, idleTimeoutMs = originDefaults.idleTimeoutMs }: DirectoryOriginOptions,
): Origin {
  const kind = 'directory';
  const scope = createCallScope(clock, idleTimeoutMs, kind);
  return {
    kind,
    describe: (ref, { signal } = {}) => scope.run(signal, (call) => describeFile(directory, ref, call)),
    list: ({ signal, onSkipped } = {}) => scope.stream(signal, (call) => listFiles(directory, onSkipped, call)),
    open(image, { offset, length, signal, pool } = {}) {
      const range = rangeOf(image, { offset, length });
      return scope.stream(signal, async function* read(call) {
        const file = await openImageFile(directory, fileNameOf(image.ref, directory), call);
        if (file.version !== image.version) {
          await closeImageFile(file, call);
          throw changedError(image);
        }
        yield* readImageFile(file, image, range, call, pool);
      });
    },
    canRange: () => true,
    holesOf: (image, { signal } = {}) =>
      scope.run(signal, async (call) => {
        const file = await openImageFile(directory, fileNameOf(image.ref, directory), call);
        try {
          return await findHoles(file.handle, call);
        } finally {
          await closeImageFile(file, call);
        }
      }),
    pathOf: ({ ref }) => resolve(directory, ref),
    async close() {
      scope.close();
    },
  };
}

async function describeFile(directory: string, ref: ImageRef, call: Call): Promise<OriginImage> {
  const file = await openImageFile(directory, fileNameOf(ref, directory), call);
  await closeImageFile(file, call);
  const { imageBytes, version, writtenAtMs } = file;
  return { ref, name: ref, imageBytes, version, writtenAtMs, hash: undefined, format: undefined };
}

function fileNameOf(ref: ImageRef, directory: string): string {
  if (!/[/\\]/.test(ref) && !ref.startsWith('.')) return ref;
  const message = `${JSON.stringify(ref)} is not the name of a file in ${directory}. Subdirectories are not searched`;
  throw new OriginError('ORIGIN_NOT_FOUND', message, { details: { ref, directory } });
}

/** Error codes that affect the entire origin rather than a single file. */
const FATAL = new Set(['ORIGIN_CLOSED', 'ORIGIN_STALLED']);

/**
 * Yields a description of each image in a directory, sorted by name. Calls `onSkipped` for entries that are not images.
 */
async function* listFiles(
  directory: string,
  onSkipped: ListOptions['onSkipped'],
  call: Call,
): AsyncGenerator<OriginImage, void, undefined> {
  for (const entry of await entriesOf(directory, call)) {
    const { name } = entry;
    if (entry.isDirectory()) {
      onSkipped?.({ name, reason: 'this is a directory. To include its images, pass it as a separate argument' });
      continue;
    }
    let image: OriginImage | undefined;
    try {
      image = await describeFile(directory, imageRef(name), call);
    } catch (error) {
      if (call.signal.aborted || isFatal(error)) throw error;
      const isMissing = errorCode(error) === 'ORIGIN_NOT_FOUND' && (error as Error).cause !== undefined;
      if (!isMissing) onSkipped?.({ name, reason: error instanceof Error ? error.message : String(error) });
      else if (entry.isSymbolicLink()) onSkipped?.({ name, reason: 'this is a symbolic link to a missing file' });
    }
    if (image) yield image;
  }
}

/** Whether the error affects the entire directory rather than a single file. */
function isFatal(error: unknown): boolean {
  if (!isCodedError(error)) return true;
  return FATAL.has(error.code) || (error.code === 'ORIGIN_UNAVAILABLE' && error.details.name === undefined);
}

/** Returns the sorted directory entries, excluding dotfiles, which are often unfinished uploads. */
async function entriesOf(directory: string, call: Call): Promise<Dirent[]> {
  let entries: Dirent[];
  try {
    entries = await waitIn(directory, () => readdir(directory, { withFileTypes: true }), `listing ${directory}`, call);
  } catch (cause) {
    if (call.signal.aborted || cause instanceof OriginError) throw cause;
    const message = `cannot list the directory ${directory}. Check that it is mounted and readable by the user that runs Quarry`;
    throw new OriginError('ORIGIN_UNAVAILABLE', message, { details: { directory }, cause, canRetry: true });
  }
  return entries.filter(({ name }) => !name.startsWith('.')).toSorted((a, b) => (a.name < b.name ? -1 : 1));
}
