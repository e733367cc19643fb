// A model of a cache with image files and Nova's hard links to those files. Checks invariants after each step.
import { fstatSync, readFileSync, readSync, statSync, writeSync } from 'node:fs';
import { mkdir, mkdtemp, rename, rm, utimes } from 'node:fs/promises';
import { join } from 'node:path';
import { addChunk, chunksOf, createChunkSet, dedupScope, fullChunkSet, hasChunk } from '@quarry/content';
import type { PackId } from '@quarry/content';
import { samplePack } from '@quarry/content/conformance';
import type { SamplePack } from '@quarry/content/conformance';
import { errorCode } from '@quarry/runtime';
import { createDiskCache } from '@quarry/cache';
import type { DiskCache } from '@quarry/cache';
import { expect } from 'vitest';
import { filesBelow, watchPower } from './power-failure.ts';
import type { Power } from './power-failure.ts';
import { sampleImage } from './sample-image.ts';
import type { SampleImage } from './sample-image.ts';
import { deps, parentDirectory } from './temporary-cache.ts';

const base = samplePack({ seed: 11, chunkCount: 12 });
const tail = samplePack({ seed: 12, chunkCount: 5 });
const update = samplePack({ seed: 13, chunkCount: 4 });
const secret = samplePack({ seed: 14, chunkCount: 6, dedupScope: dedupScope('project:a') });
export const modelPacks = [base, tail, update, secret] as const;

const snapshot = sampleImage('snapshot', [secret, [base, 2, 5], 900]);
export const modelImages = [
  sampleImage('qcow2', [base, tail]),
  // Chunks 0 and 6 represent the qcow2 metadata tables, which the raw image omits. Chunk 3 occurs twice.
  sampleImage('rawImage', [[base, 7, 5], 5000, [base, 1, 5], tail, [base, 3, 1], 700]),
  sampleImage('update', [100, update, [base, 4, 4]]),
  snapshot,
] as const;

/** Packs and images are indexes into `modelPacks` and `modelImages`. */
export type Action =
  | { readonly kind: 'begin' | 'link' | 'download'; readonly image: number }
  | { readonly kind: 'write' | 'receive' | 'drop'; readonly pack: number; readonly bits: number }
  | { readonly kind: 'pin'; readonly pack: number }
  | { readonly kind: 'evict'; readonly maxBytes: number }
  | { readonly kind: 'nova-touches' | 'nova-deletes'; readonly file: number }
  | { readonly kind: 'unpin' | 'delete-snapshot' | 'sync' | 'restart' };

export interface ModelStep {
  readonly action: Action;
  readonly crash: { readonly instant: number; readonly losesUnsynced: boolean } | undefined;
}

interface Place {
  readonly pack: PackId;
  readonly inode: number;
  readonly position: number;
}

/** The on-disk location of each present chunk, keyed by `keyOf`. */
type Places = ReadonlyMap<string, Place>;

interface NovaFile {
  readonly path: string;
  readonly image: SampleImage;
  mtimeMs: number;
}

const packAt = (index: number): SamplePack => modelPacks[index] as SamplePack;
const imageAt = (index: number): SampleImage => modelImages[index] as SampleImage;
const keyOf = ({ descriptor }: SamplePack, chunk: number): string => `${descriptor.id.slice(0, 6)}:${chunk}`;
const sampleOf = (id: PackId): SamplePack => modelPacks.find(({ descriptor }) => descriptor.id === id) as SamplePack;
const chunksIn = (image: SampleImage): (readonly [SamplePack, number])[] =>
  image.runs.flatMap(({ descriptor, first, count }) =>
    Array.from({ length: count }, (_, i) => [sampleOf(descriptor.id), first + i] as const),
  );

/** Runs the steps on a new cache, and checks the invariants after each step. */
export async function runSteps(steps: readonly ModelStep[]): Promise<void> {
  const parent = await mkdtemp(join(parentDirectory(), 'quarry-model-'));
  const root = join(parent, 'host');
  await mkdir(join(root, 'nova'), { recursive: true });
  using power = await watchPower(root);
  const host = new Host(root, power, await openCache(root));
  try {
    for (const step of [...steps, { action: { kind: 'restart' }, crash: undefined } as const]) await host.runStep(step);
  } finally {
    await host.cache.close();
    await rm(parent, { recursive: true });
  }
}

/** Opens a cache that syncs only on request, and has to reopen its files frequently. */
function openCache(root: string): Promise<DiskCache> {
  return createDiskCache(deps, { directory: join(root, 'cache'), maxOpenFiles: 2, syncDelayMs: 3_600_000 });
}

class Host {
  cache: DiskCache;
  readonly #root: string;
  readonly #power: Power;
  #novaFiles: NovaFile[] = [];
  #fileCount = 0;
  #places: Places = new Map();
  /** Chunks that were present at a sync and have been present ever since. */
  #durable = new Set<string>();
  /** Packs that may have been assigned to an image file. */
  readonly #taken = new Set<PackId>();

  constructor(root: string, power: Power, cache: DiskCache) {
    this.#root = root;
    this.#power = power;
    this.cache = cache;
  }

  async runStep({ action, crash }: ModelStep): Promise<void> {
    const before = this.#places;
    const mustStay = await this.#mustStay(action);
    if (crash) await this.#crashDuring(action, crash);
    else await this.#perform(action);
    const after = await this.#readPlaces();
    for (const [key, place] of before) {
      if (mustStay(key) && (!crash || this.#durable.has(key))) expect(after.has(key), `${key} is present`).toBe(true);
      const mayBeNew = action.kind === 'delete-snapshot' || (crash && !this.#durable.has(key));
      if (after.has(key) && !mayBeNew) expect(after.get(key), `${key} has not moved`).toEqual(place);
    }
    this.#places = after;
    const isSynced = !crash && (action.kind === 'sync' || action.kind === 'restart');
    this.#durable = isSynced ? new Set(after.keys()) : this.#durable.intersection(after);
    for (const { path, image, mtimeMs } of this.#novaFiles) {
      expect(readFileSync(path).equals(image.bytes), `${path} matches the contents of ${image.name}`).toBe(true);
      expect(statSync(path).mtimeMs, `${path} was not modified`).toBe(mtimeMs);
    }
  }

  /** Returns a predicate for the present chunks that must still be present after the action. */
  async #mustStay(action: Action): Promise<(key: string) => boolean> {
    const places = this.#places;
    const pinned = new Set([...(await this.cache.packs.pins()).values()].flat());
    const linked = new Set(this.#novaFiles.map(({ path }) => statSync(path).ino));
    return (key) => {
      const { pack, inode } = places.get(key) ?? expect.unreachable();
      if (action.kind === 'drop') return pack !== packAt(action.pack).descriptor.id;
      if (action.kind === 'evict') return pinned.has(pack) || linked.has(inode);
      if (action.kind === 'delete-snapshot') return pinned.has(pack);
      return true;
    };
  }

  async #crashDuring(action: Action, { instant, losesUnsynced }: NonNullable<ModelStep['crash']>): Promise<void> {
    const earlier = [...this.#novaFiles];
    const work = (): Promise<void> => this.#perform(action);
    await this.#power.failDuring(work, () => this.cache.close(), instant, losesUnsynced);
    const remaining = new Set(filesBelow(join(this.#root, 'nova')));
    this.#novaFiles = [...new Set([...earlier, ...this.#novaFiles])].filter(({ path }) => remaining.has(path));
    await this.#open();
  }

  async #open(): Promise<void> {
    this.cache = await openCache(this.#root);
    expect((await this.cache.packs.verify()).badChunks).toEqual([]);
  }

  async #perform(action: Action): Promise<void> {
    const { packs } = this.cache;
    switch (action.kind) {
      case 'begin':
        return await this.#begin(imageAt(action.image));
      case 'link':
        return await this.#link(imageAt(action.image));
      case 'download':
        return await this.#download(imageAt(action.image));
      case 'write':
      case 'receive':
        return await this.#write(packAt(action.pack), (chunk) => ((action.bits >> chunk) & 1) === 1, action.kind);
      case 'drop':
        return await packs.dropChunks(
          packAt(action.pack).descriptor.id,
          chunkSet(packAt(action.pack), (chunk) => ((action.bits >> chunk) & 1) === 1),
        );
      case 'pin':
        return await packs.pin([packAt(action.pack).descriptor.id], 'an operator');
      case 'unpin':
        return await packs.unpin('an operator');
      case 'evict':
        return await this.#evict(action.maxBytes);
      case 'nova-touches':
      case 'nova-deletes':
        return await this.#actAsNova(action.kind, action.file);
      case 'delete-snapshot':
        return await this.#deleteSnapshot();
      case 'sync':
        return await packs.sync();
      case 'restart':
        await this.cache.close();
        return await this.#open();
    }
  }

  async #begin(image: SampleImage): Promise<void> {
    for (const { descriptor } of image.runs) this.#taken.add(descriptor.id);
    await this.cache.packs.beginImage(image);
  }

  /** Writes chunks with `writePiece`, or for `receive`, through file descriptors as the transfer thread does. */
  async #write(pack: SamplePack, isWanted: (chunk: number) => boolean, way: 'write' | 'receive'): Promise<void> {
    const { packs } = this.cache;
    const { id, chunkCount, chunksPerPiece } = pack.descriptor;
    const chunks = chunkSet(pack, isWanted);
    await packs.addPack(pack.descriptor);
    if (way === 'write') {
      for (const chunk of chunksOf(chunks))
        await packs.writePiece(pack.piece(Math.floor(chunk / chunksPerPiece), 1 << (chunk % chunksPerPiece)));
    } else {
      await packs.chunkFiles.fill(id, { first: 0, count: chunkCount, chunks }, async (target) => {
        for (const chunk of chunksOf(chunks).filter((each) => target.isWanted[each])) {
          writeSync(target.fds[chunk] ?? -1, pack.chunk(chunk), 0, undefined, target.positions[chunk]);
          target.isWritten[chunk] = 1;
        }
      });
    }
    for (const chunk of chunksOf(chunks)) expect(this.#isPresent(pack, chunk)).toBe(true);
  }

  async #link(image: SampleImage): Promise<void> {
    const isComplete = chunksIn(image).every(([pack, chunk]) => this.#isPresent(pack, chunk));
    const name = await this.cache.packs.linkImage(image).catch((error: unknown) => {
      if (isComplete || errorCode(error) !== 'CACHE_CHUNK_ABSENT') throw error;
    });
    if (name === undefined) return;
    this.#fileCount += 1;
    const path = join(this.#root, 'nova', `${this.#fileCount}`);
    await rename(name, path);
    expect(statSync(path).mode & 0o777).toBe(0o644);
    this.#novaFiles.push({ path, image, mtimeMs: statSync(path).mtimeMs });
  }

  /**
   * Downloads an image and checks that each new chunk is stored only once on disk. Skips packs that may already be
   * assigned to another image file.
   */
  async #download(image: SampleImage): Promise<void> {
    const chunks = chunksIn(image);
    const isNew = ([pack, chunk]: (typeof chunks)[number]): boolean =>
      !this.#taken.has(pack.descriptor.id) && !this.#isPresent(pack, chunk) && this.#filesWith(pack, chunk) === 0;
    const newChunks = chunks.filter(isNew);
    await this.#begin(image);
    for (const [pack, own] of Map.groupBy(chunks, ([each]) => each))
      await this.#write(pack, (chunk) => own.some(([, each]) => each === chunk), 'receive');
    await this.#link(image);
    for (const [pack, chunk] of newChunks) expect(this.#filesWith(pack, chunk), keyOf(pack, chunk)).toBe(1);
  }

  async #evict(maxBytes: number): Promise<void> {
    const { packs } = this.cache;
    const { keptBytes } = await packs.evict(maxBytes);
    for (const id of this.#taken) if (!packs.present(id)) this.#taken.delete(id);
    if ((await packs.pins()).size > 0) return;
    expect(keptBytes).toBeLessThanOrEqual(maxBytes);
    // Every present chunk in a pack file counts toward the size limit.
    const inodes = new Set(this.#cacheFiles(/\.pack$/).map((path) => statSync(path).ino));
    const inPackFiles = [...(await this.#readPlaces()).values()].filter(({ inode }) => inodes.has(inode));
    expect(inPackFiles.length * base.chunk(0).length).toBeLessThanOrEqual(maxBytes);
  }

  async #actAsNova(kind: 'nova-touches' | 'nova-deletes', number: number): Promise<void> {
    const file = this.#novaFiles[number % this.#novaFiles.length];
    if (!file) return;
    if (kind === 'nova-deletes') {
      this.#novaFiles = this.#novaFiles.filter((other) => other !== file);
      return await rm(file.path);
    }
    await utimes(file.path, 1, 1);
    const { ino, mtimeMs } = statSync(file.path);
    for (const other of this.#novaFiles) if (statSync(other.path).ino === ino) other.mtimeMs = mtimeMs;
  }

  async #deleteSnapshot(): Promise<void> {
    const { pinnedPacks } = await this.cache.packs.discard([secret.descriptor.id], { images: [snapshot.name] });
    if (pinnedPacks.length > 0) return;
    // Skip `.taken` links, which a crash can leave behind and which the cache deletes after a minute.
    for (const path of this.#cacheFiles(/(?<!\.taken)$/))
      for (const chunk of chunksOf(fullChunkSet(secret.descriptor.chunkCount)))
        expect(readFileSync(path).includes(Buffer.from(secret.chunk(chunk))), `${path} contains private data`).toBe(
          false,
        );
  }

  /**
   * Reads each present chunk through both `readChunks` and `chunkFiles.read`, checks its data, and returns its
   * location.
   */
  async #readPlaces(): Promise<Places> {
    const { packs } = this.cache;
    const places = new Map<string, Place>();
    for (const { pack: id, present } of packs.inventory()) {
      const pack = sampleOf(id);
      const chunks = [...chunksOf(present)];
      for (const chunk of chunks)
        expect(Buffer.compare(await packs.readChunks(id, chunk, 1), pack.chunk(chunk)), keyOf(pack, chunk)).toBe(0);
      await packs.chunkFiles.read(id, { first: 0, count: present.chunkCount }, async (file) => {
        for (const chunk of chunks) {
          const fd = file.fds[chunk] ?? -1;
          const position = file.positions[chunk] ?? 0;
          places.set(keyOf(pack, chunk), { pack: id, inode: fstatSync(fd).ino, position });
          const bytes = Buffer.alloc(pack.chunk(chunk).length);
          readSync(fd, bytes, 0, bytes.length, position);
          expect(bytes.equals(pack.chunk(chunk)), `${keyOf(pack, chunk)} is readable`).toBe(true);
        }
      });
      for (const chunk of chunks)
        expect(places.has(keyOf(pack, chunk)), `${keyOf(pack, chunk)} is readable`).toBe(true);
    }
    return places;
  }

  #isPresent({ descriptor }: SamplePack, chunk: number): boolean {
    const present = this.cache.packs.present(descriptor.id);
    return present !== undefined && hasChunk(present, chunk);
  }

  #cacheFiles(name: RegExp): string[] {
    return filesBelow(join(this.#root, 'cache')).filter((path) => name.test(path));
  }

  /** Counts the distinct inodes that contain a chunk's uncompressed data. */
  #filesWith(pack: SamplePack, chunk: number): number {
    const paths = [...this.#cacheFiles(/\.(pack|image)$/), ...filesBelow(join(this.#root, 'nova'))];
    const found = paths.filter((path) => readFileSync(path).includes(Buffer.from(pack.chunk(chunk))));
    return new Set(found.map((path) => statSync(path).ino)).size;
  }
}

function chunkSet({ descriptor }: SamplePack, isMember: (chunk: number) => boolean) {
  const chunks = createChunkSet(descriptor.chunkCount);
  for (let chunk = 0; chunk < descriptor.chunkCount; chunk += 1) if (isMember(chunk)) addChunk(chunks, chunk);
  return chunks;
}
