import type { Dirent } from 'node:fs';
import { readdir } from 'node:fs/promises';
import { imageRef, isGlanceId } from '@quarry/content';
import type { ImageRef, ListOptions, Origin, OriginImage, SkippedItem } from '@quarry/content';
import { errorCode, findHoles, isCodedError, type Clock } from '@quarry/runtime';
import { createCallScope, type Call } from './call-scope.ts';
import { closeImageFile, foreignFile, openImageFile, rangeOf, readImageFile, waitIn } from './image-file.ts';
import { isListed } from './is-listed.ts';
import { changedError, originDefaults, OriginError } from './options.ts';

export interface DirectoryOriginOptions {
  /** The regular files in this directory are the images. Subdirectories are reported as skipped. */
  readonly directory: string;
  /** Maximum time of a read. A network file system may hang. */
  readonly idleTimeoutMs?: number;
}

/**
 * Images in a directory, with their file names. Ignores names that begin with a dot, which are often unfinished
 * uploads. Users should move complete files there: reads of a file that changes end with ORIGIN_CHANGED.
 */
export function createDirectoryOrigin({ clock }: { readonly clock: Clock }, options: DirectoryOriginOptions): Origin {
  const { directory } = options;

  const describe = async (ref: ImageRef, call: Call): Promise<OriginImage> => {
    const file = await openImageFile(directory, fileNameOf(ref, directory), call);
    await closeImageFile(file, call);
    const { imageBytes, version, writtenAtMs } = file;
    return { ref, name: ref, imageBytes, version, writtenAtMs, hash: undefined, format: undefined };
  };

  return createFileOrigin(clock, options, { kind: 'directory', fileNameOf, describe });
}

function fileNameOf(ref: ImageRef, directory: string): string {
  if (!/[/\\]/.test(ref) && !ref.startsWith('.')) return ref;
  const message = `${JSON.stringify(ref)} is not the name of a file in ${directory}. Subdirectories are not searched`;
  throw new OriginError('ORIGIN_NOT_FOUND', message, { details: { ref, directory } });
}

export interface GlanceStoreOriginDeps {
  readonly clock: Clock;
  /**
   * Glance, for names, hashes, sizes and permissions. Without it only the file is known, and an unfinished upload looks
   * like an image.
   */
  readonly records?: Pick<Origin, 'describe' | 'list' | 'open' | 'canRange'> | undefined;
}

/**
 * Reads images directly from the file store of Glance (`filesystem_store_datadir`), on the same host or over a shared
 * file system. The name of each file is the id of its image. Glance can have more directories and other stores, so an
 * image without a file here is listed and read through `records`.
 */
export function createGlanceStoreOrigin(
  { clock, records }: GlanceStoreOriginDeps,
  options: DirectoryOriginOptions,
): Origin {
  const { directory } = options;

  const describe = async (ref: ImageRef, call: Call): Promise<OriginImage> => {
    checkId(ref, directory);
    const record = await records?.describe(ref, { signal: call.signal });
    const file = await openImageFile(directory, ref, call).catch((cause: unknown) => {
      if (!record || !(cause instanceof OriginError && cause.code === 'ORIGIN_NOT_FOUND')) throw cause;
      return record;
    });
    if (!('handle' in file)) return file;
    await closeImageFile(file, call);
    const { imageBytes, version, writtenAtMs } = file;
    if (!record) return { ref, name: ref, imageBytes, hash: undefined, format: undefined, version, writtenAtMs };
    if (imageBytes !== record.imageBytes) throw sizeError(record, imageBytes, directory);
    return { ...record, version: `${record.version} ${version}` };
  };

  const files = createFileOrigin(clock, options, { kind: 'glance-store', fileNameOf: checkId, describe });
  // Only the version of an image with a file has two parts.
  const sourceOf = ({ version }: OriginImage): Pick<Origin, 'open' | 'canRange' | 'holesOf' | 'fileOf'> =>
    records && !version.includes(' ') ? records : files;
  return {
    ...files,
    async *list({ signal, onSkipped } = {}) {
      const here = new Set<string>();
      const onSkippedFile = (item: SkippedItem): void => {
        here.add(item.name);
        onSkipped?.(item);
      };
      for await (const image of files.list({ signal, onSkipped: onSkippedFile })) {
        here.add(image.ref);
        yield image;
      }
      for await (const image of records?.list({ signal, onSkipped }) ?? []) if (!here.has(image.ref)) yield image;
    },
    open: (image, reading) => sourceOf(image).open(image, reading),
    canRange: (image) => sourceOf(image).canRange(image),
    holesOf: async (image, abortOptions) => (await sourceOf(image).holesOf?.(image, abortOptions)) ?? [],
    fileOf: (image) => sourceOf(image).fileOf?.(image),
  };
}

function checkId(ref: ImageRef, directory: string): string {
  if (isGlanceId(ref)) return ref;
  const message = `${JSON.stringify(ref)} is not a Glance image id, so ${directory} has no file for it`;
  throw new OriginError('ORIGIN_NOT_FOUND', message, { details: { ref, directory } });
}

function sizeError(record: OriginImage, actual: number, directory: string): OriginError {
  const details = { ref: record.ref, directory, expected: record.imageBytes, actual };
  const message = `image ${record.ref} has ${record.imageBytes} bytes in Glance, but its file in ${directory} has ${actual}`;
  return actual < record.imageBytes
    ? new OriginError('ORIGIN_TRUNCATED', `${message}. The file is incomplete`, { details })
    : new OriginError('ORIGIN_CHANGED', `${message}. The file belongs to another image`, { details });
}

/** How the files of a directory become images. */
interface FileNaming {
  readonly kind: string;
  /** @throws OriginError ORIGIN_NOT_FOUND if no file can have this name */
  readonly fileNameOf: (ref: ImageRef, directory: string) => string;
  readonly describe: (ref: ImageRef, call: Call) => Promise<OriginImage>;
}

function createFileOrigin(
  clock: Clock,
  { directory, idleTimeoutMs = originDefaults.idleTimeoutMs }: DirectoryOriginOptions,
  { kind, fileNameOf, describe }: FileNaming,
): Origin {
  const scope = createCallScope(clock, idleTimeoutMs, kind);
  return {
    kind,
    describe: (ref, { signal } = {}) => scope.run(signal, (call) => describe(ref, call)),
    list: ({ signal, onSkipped } = {}) =>
      scope.stream(signal, (call) => listFiles(directory, describe, onSkipped, call)),
    open(image, { offset, length, signal, pool } = {}) {
      const range = rangeOf(image, { offset, length });
      return scope.stream(signal, async function* read(call) {
        const file = await openImageFile(directory, fileNameOf(image.ref, directory), call);
        if (file.version !== foreignFile(directory, image).state) {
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
    fileOf: (image) => foreignFile(directory, image),
    async close() {
      scope.close();
    },
  };
}

/** Errors of the whole origin, not of a single file. */
const FATAL = new Set(['ORIGIN_CLOSED', 'ORIGIN_STALLED', 'ORIGIN_UNAUTHORIZED', 'ORIGIN_BAD_CREDENTIALS']);

/** Describes each file of a directory, sorted by name. Calls `onSkipped` for files that are no images. */
async function* listFiles(
  directory: string,
  describe: FileNaming['describe'],
  onSkipped: ListOptions['onSkipped'],
  call: Call,
): AsyncGenerator<OriginImage, void, undefined> {
  for (const entry of await entriesOf(directory, call)) {
    const { name } = entry;
    if (entry.isDirectory()) {
      onSkipped?.({ name, reason: 'this is a directory. To seed its images, add it to the command as well' });
      continue;
    }
    if (!isListed(name)) {
      onSkipped?.({ name, reason: 'this is not a disk image. To seed it anyway, name the file in the command' });
      continue;
    }
    let image: OriginImage | undefined;
    try {
      image = await describe(imageRef(name), call);
    } catch (error) {
      if (call.signal.aborted || isFatal(error)) throw error;
      const isMissing = errorCode(error) === 'ORIGIN_NOT_FOUND' && (error as Error).cause !== undefined;
      if (!isMissing) onSkipped?.({ name, reason: error instanceof Error ? error.message : String(error) });
      else if (entry.isSymbolicLink()) onSkipped?.({ name, reason: 'this is a link to a missing file' });
    }
    if (image) yield image;
  }
}

/** Whether the error concerns the directory or Glance, and not a single file. */
function isFatal(error: unknown): boolean {
  if (!isCodedError(error)) return true;
  return FATAL.has(error.code) || (error.code === 'ORIGIN_UNAVAILABLE' && error.details.name === undefined);
}

/** Without hidden files, which are often unfinished uploads. */
async function entriesOf(directory: string, call: Call): Promise<Dirent[]> {
  let entries: Dirent[];
  try {
    entries = await waitIn(directory, () => readdir(directory, { withFileTypes: true }), `listing ${directory}`, call);
  } catch (cause) {
    if (call.signal.aborted || cause instanceof OriginError) throw cause;
    const message = `cannot list the directory ${directory}. Check that it is mounted and that the user of Quarry may read it`;
    throw new OriginError('ORIGIN_UNAVAILABLE', message, { details: { directory }, cause, canRetry: true });
  }
  return entries.filter(({ name }) => !name.startsWith('.')).toSorted((a, b) => (a.name < b.name ? -1 : 1));
}
