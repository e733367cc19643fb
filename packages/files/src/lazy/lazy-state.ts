/**
 * The daemon's persistent state for a lazy file, stored next to it in `NAME.state`. It includes the record and the
 * manifest, because these are removed from the catalog when the image is deleted. Note that the manifest contains the
 * secrets of private packs.
 */
import { readdir, readFile } from 'node:fs/promises';
import { decodeImageRecord, decodeManifest, digestHex, digestOf } from '@quarry/content';
import { encodeImageRecord, encodeManifest } from '@quarry/content';
import { errorCode, type DirectoryOperations } from '@quarry/runtime';
import { fromJson, tryJson } from '@quarry/runtime/schema';
import * as v from 'valibot';
import { lazyStatePath } from '../protocol/lazy-protocol.ts';
import type { BaseImage, RawImage } from './lazy-port.ts';

export interface LazyState {
  readonly rawImage: RawImage;
  readonly directory: string;
  /** Maps each owner's label to the time when it last opened the file, in Unix milliseconds. */
  readonly owners: ReadonlyMap<string, number>;
  /** Labels of the owners that do not need the complete file yet. */
  readonly idleOwners: readonly string[];
  /** See `IdleOptions.base`. */
  readonly base?: BaseImage | undefined;
  /** See `IdleOptions.copy`. */
  readonly copy?: string | undefined;
  /** Whether the image was deleted. If so, this host removes the image as soon as the file is complete. */
  readonly isDeleted: boolean;
  /** Whether the links were removed because no host had the chunks. The owners still receive the complete file. */
  readonly isAbandoned?: boolean;
}

export const shortDigest = (text: string): string => digestHex(digestOf(Buffer.from(text))).slice(0, 16);

/**
 * Identifies a lazy file. The ID includes the directory, because one raw image can have lazy files in several
 * directories.
 */
export const lazyId = (name: string, directory: string): string => `${name}-${shortDigest(directory)}`;

/** A lazy file's cache pin uses this prefix, followed by the file's ID, as its reason. */
export const LAZY_PIN_PREFIX = 'lazy:';

export interface LazyStates {
  /**
   * Loads all states in a directory, or just the one named by `only`. Never rejects. A corrupt state file is renamed,
   * after which the disk writer removes the links to that lazy file.
   */
  load(directory: string, onError: (error: unknown) => void, only?: string): Promise<LazyState[]>;
  /** Resolves once the state has been written to disk. */
  save(state: LazyState): Promise<void>;
  remove(state: LazyState): Promise<void>;
}

export function createLazyStates(directoryOperations: DirectoryOperations): LazyStates {
  const pathOf = ({ rawImage, directory }: LazyState): string => lazyStatePath(directory, rawImage.manifest.id);
  const read = async (directory: string, name: string): Promise<LazyState> => {
    const path = lazyStatePath(directory, name);
    const text = await readFile(path, 'utf8');
    try {
      return { ...parse(text), directory };
    } catch (cause) {
      await directoryOperations.rename(path, `${path}.damaged`);
      throw new Error(`${path} is corrupt`, { cause });
    }
  };
  return {
    async load(directory, onError, only) {
      const names = (await listStates(directory).catch(onError))?.filter((name) => name === (only ?? name)) ?? [];
      const reads = names.map((name) => read(directory, name).catch(onError));
      return (await Promise.all(reads)).filter((state) => state !== undefined);
    },
    async save(state) {
      const { rawImage, base, owners, directory: _directory, ...rest } = state;
      const text = JSON.stringify({
        ...rest,
        ...encodeRawImage(rawImage),
        base: base && { ...base, ...encodeRawImage(base) },
        owners: [...owners],
      });
      await directoryOperations.replace(pathOf(state), Buffer.from(text));
    },
    remove: (state) => directoryOperations.remove(pathOf(state)),
  };
}

/**
 * Returns the labels of all owners in a directory. Works without the daemon, and rejects if a state file cannot be
 * read.
 */
export async function readLazyOwners(directory: string): Promise<string[]> {
  const reads = (await listStates(directory)).map((name) => readFile(lazyStatePath(directory, name), 'utf8'));
  return (await Promise.all(reads)).flatMap((text) => tryJson(fileSchema, text)?.owners.map(([label]) => label) ?? []);
}

/** Returns the names of the lazy files that have a state file. */
async function listStates(directory: string): Promise<string[]> {
  const files = await readdir(directory).catch((error: unknown) => {
    if (errorCode(error) === 'ENOENT') return [];
    throw error;
  });
  return files.flatMap((file) => /^(\w+)[.]state$/.exec(file)?.[1] ?? []);
}

const rangeSchema = v.object({ from: v.number(), to: v.number() });
const rawImageSchema = v.object({ record: v.string(), manifest: v.string() });
type SavedRawImage = v.InferOutput<typeof rawImageSchema>;

const fileSchema = v.object({
  ...rawImageSchema.entries,
  base: v.optional(v.object({ ...rawImageSchema.entries, ranges: v.array(rangeSchema) })),
  owners: v.nullish(v.array(v.tuple([v.string(), v.number()])), []),
  idleOwners: v.optional(v.array(v.string()), []),
  copy: v.optional(v.string()),
  isDeleted: v.fallback(v.boolean(), false),
  isAbandoned: v.optional(v.boolean(), false),
});

function parse(text: string): Omit<LazyState, 'directory'> {
  const { record, manifest, base, owners, ...rest } = fromJson(fileSchema)(text);
  return {
    ...rest,
    rawImage: decodeRawImage({ record, manifest }),
    base: base && { ...base, ...decodeRawImage(base) },
    owners: new Map(owners),
  };
}

function encodeRawImage({ record, manifest }: RawImage): SavedRawImage {
  return {
    record: Buffer.from(encodeImageRecord(record)).toString('base64'),
    manifest: Buffer.from(encodeManifest(manifest)).toString('base64'),
  };
}

function decodeRawImage(saved: SavedRawImage): RawImage {
  const record = decodeImageRecord(Buffer.from(saved.record, 'base64'));
  return { record, manifest: decodeManifest(Buffer.from(saved.manifest, 'base64'), record.manifest) };
}
