/**
 * What the daemon remembers of a lazy file, in `lazy/ID.json` of its data directory. It includes the record and the
 * manifest, because the catalog loses them when the image is deleted. The manifest has the secrets of private packs.
 */
import { readdir, rm } from 'node:fs/promises';
import { dirname, join } from 'node:path';
import { decodeImageRecord, decodeManifest, digestHex, digestOf } from '@quarry/content';
import { encodeImageRecord, encodeManifest } from '@quarry/content';
import { errorCode, makeDirectory, readSaved, replaceFile, syncDirectory } from '@quarry/runtime';
import { fromJson } from '@quarry/runtime/schema';
import * as v from 'valibot';
import type { GuestView } from './lazy-port.ts';

export interface LazyState {
  readonly view: GuestView;
  readonly directory: string;
  /** For each label, when it was last opened, in Unix milliseconds. */
  readonly owners: ReadonlyMap<string, number>;
  /** The labels that do not need the complete file yet. */
  readonly idleOwners: readonly string[];
  /** See `IdleOptions.copy`. */
  readonly copy?: string | undefined;
  /** Whether the image was deleted. This host then forgets it as soon as the file is complete. */
  readonly isDeleted: boolean;
}

export const shortDigest = (text: string): string => digestHex(digestOf(Buffer.from(text))).slice(0, 16);

/** One view can have a lazy file in several directories. */
export const lazyId = (name: string, directory: string): string => `${name}-${shortDigest(directory)}`;

export interface LazyStates {
  load(onDamaged: Parameters<typeof readSaved>[2]): Promise<LazyState[]>;
  /** Resolves when the state is on the disk. */
  save(state: LazyState): Promise<void>;
  remove(state: LazyState): Promise<void>;
}

export function createLazyStates(folder: string): LazyStates {
  const pathOf = ({ view, directory }: LazyState): string =>
    join(folder, `${lazyId(view.manifest.id, directory)}.json`);
  return {
    async load(onDamaged) {
      const names = await readdir(folder).catch((error: unknown) => {
        if (errorCode(error) === 'ENOENT') return [];
        throw error;
      });
      const reads = names
        .filter((name) => name.endsWith('.json'))
        .map((name) => readSaved(join(folder, name), parse, onDamaged));
      return (await Promise.all(reads)).filter((state) => state !== undefined);
    },
    async save(state) {
      const { view, owners, ...rest } = state;
      const [record, manifest] = [encodeImageRecord(view.record), encodeManifest(view.manifest)].map((bytes) =>
        Buffer.from(bytes).toString('base64'),
      );
      await makeDirectory(folder, { mode: 0o700 });
      await Promise.all([
        replaceFile(pathOf(state), JSON.stringify({ ...rest, owners: [...owners], record, manifest })),
        syncDirectory(dirname(folder)),
      ]);
    },
    remove: (state) => rm(pathOf(state), { force: true }),
  };
}

const fileSchema = v.object({
  ...v.entriesFromList(['record', 'manifest', 'directory'], v.string()),
  owners: v.nullish(v.array(v.tuple([v.string(), v.number()])), []),
  idleOwners: v.optional(v.array(v.string()), []),
  copy: v.optional(v.string()),
  isDeleted: v.fallback(v.boolean(), false),
});

function parse(text: string): LazyState {
  const { directory, owners, idleOwners, copy, isDeleted, ...saved } = fromJson(fileSchema)(text);
  const record = decodeImageRecord(Buffer.from(saved.record, 'base64'));
  const manifest = decodeManifest(Buffer.from(saved.manifest, 'base64'), record.manifest);
  return { view: { record, manifest }, directory, owners: new Map(owners), idleOwners, copy, isDeleted };
}
