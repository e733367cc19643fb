import { hasChunk, pieceMask } from '../../src/chunk-set.ts';
import type { DedupScope, PackId } from '../../src/ids.ts';
import { chunkDigest, fullPieceMask } from '../../src/pack-descriptor.ts';
import type { PackDescriptor } from '../../src/pack-descriptor.ts';
import type { ChunkLocation } from '../../src/ports/pack-cache.ts';
import { createMemoryPack } from './memory-pack.ts';
import type { MemoryPack } from './memory-pack.ts';
import { MemoryCacheError } from './memory-cache-error.ts';

/** The state of the in-memory cache: its packs, and the references and pins that protect them. */
export class MemoryPacks {
  readonly packs: Map<PackId, MemoryPack> = new Map();
  /** Packs that have been discarded but are still referenced. */
  readonly hidden: Map<PackId, MemoryPack> = new Map();
  readonly locations: Map<string, ChunkLocation[]> = new Map();
  readonly pins: Map<string, Set<PackId>> = new Map();
  readonly weakReasons: Set<string> = new Set();
  readonly references: Map<PackId, number> = new Map();
  readonly presentListeners: Set<(pack: PackId, piece: number, mask: number) => void> = new Set();
  readonly absentListeners: Set<(pack: PackId) => void> = new Set();
  isClosed = false;
  #uses = 0;

  /** Returns the next LRU sequence number. The pack with the lowest number is evicted first. */
  nextUse(): number {
    this.#uses += 1;
    return this.#uses;
  }

  enter(signal?: AbortSignal): void {
    if (this.isClosed) throw new MemoryCacheError('CACHE_CLOSED', 'the in-memory cache is closed: create a new one');
    signal?.throwIfAborted();
  }

  getPack(id: PackId): MemoryPack {
    const pack = this.packs.get(id);
    if (pack) return pack;
    throw new MemoryCacheError('CACHE_PACK_UNKNOWN', `pack ${id} was never added to this cache: add it first`, {
      details: { pack: id },
    });
  }

  /** Like `getPack`, but also returns a discarded pack that is still referenced. */
  getAny(id: PackId): MemoryPack {
    return this.hidden.get(id) ?? this.getPack(id);
  }

  isPinned(id: PackId, isWeak = false): boolean {
    return [...this.pins].some(([reason, pinned]) => pinned.has(id) && this.weakReasons.has(reason) === isWeak);
  }

  isProtected(id: PackId): boolean {
    return this.references.has(id) || this.isPinned(id);
  }

  protectedBytes(): number {
    return sum([...this.packs].filter(([id]) => this.isProtected(id)).map(([, pack]) => pack.presentBytes));
  }

  presentBytes(): number {
    return sum([...this.packs.values()].map((pack) => pack.presentBytes));
  }

  add(descriptor: PackDescriptor): void {
    if (this.packs.has(descriptor.id)) return;
    const again = this.hidden.get(descriptor.id);
    this.hidden.delete(descriptor.id);
    this.packs.set(descriptor.id, again ?? createMemoryPack(descriptor, this.nextUse()));
    for (let chunk = 0; chunk < descriptor.chunkCount; chunk += 1) {
      const key = locationKey(descriptor.dedupScope, chunkDigest(descriptor, chunk));
      this.locations.set(key, [...(this.locations.get(key) ?? []), { pack: descriptor.id, chunk }]);
    }
    for (let piece = 0; again && piece < descriptor.pieceCount; piece += 1) {
      const mask = pieceMask(again.present, piece, descriptor.chunksPerPiece);
      if (mask !== 0) for (const listener of this.presentListeners) listener(descriptor.id, piece, mask);
    }
  }

  forget(pack: MemoryPack): void {
    this.packs.delete(pack.descriptor.id);
    for (let chunk = 0; chunk < pack.descriptor.chunkCount; chunk += 1) {
      const key = locationKey(pack.descriptor.dedupScope, chunkDigest(pack.descriptor, chunk));
      const left = (this.locations.get(key) ?? []).filter((location) => location.pack !== pack.descriptor.id);
      if (left.length > 0) this.locations.set(key, left);
      else this.locations.delete(key);
    }
    for (const listener of this.absentListeners) listener(pack.descriptor.id);
  }

  findChunk(
    digest: Uint8Array,
    scopes: readonly DedupScope[],
    allowAbsent: boolean,
    where: (pack: PackId) => boolean,
  ): ChunkLocation | undefined {
    const found = scopes.flatMap((dedupScope) => this.locations.get(locationKey(dedupScope, digest)) ?? []);
    const present = found.find((location) => {
      const pack = this.packs.get(location.pack);
      return pack !== undefined && hasChunk(pack.present, location.chunk) && where(location.pack);
    });
    return present ?? (allowAbsent ? found.find(({ pack }) => where(pack)) : undefined);
  }

  read(pack: MemoryPack, chunks: readonly number[], into: Uint8Array): Uint8Array {
    pack.read(chunks, into);
    pack.usedAt = this.nextUse();
    return into;
  }

  write(pack: MemoryPack, piece: Parameters<MemoryPack['write']>[0]): void {
    const added = pack.write(piece);
    pack.usedAt = this.nextUse();
    if (added === 0) return;
    for (const listener of this.presentListeners) listener(pack.descriptor.id, piece.piece, added);
  }

  drop(pack: MemoryPack, chunks: Iterable<number>): void {
    if (pack.drop(chunks) > 0) for (const listener of this.absentListeners) listener(pack.descriptor.id);
  }

  findVictims(maxBytes: number, only?: ReadonlySet<PackId>): readonly MemoryPack[] {
    const victims: MemoryPack[] = [];
    let kept = this.presentBytes();
    const rankOf = ({ descriptor }: MemoryPack): number => Number(this.isPinned(descriptor.id, true));
    for (const pack of [...this.packs.values()].sort((a, b) => rankOf(a) - rankOf(b) || a.usedAt - b.usedAt)) {
      if (!only && kept <= maxBytes) break;
      const { id } = pack.descriptor;
      if (this.isProtected(id) || only?.has(id) === false || (only && this.isPinned(id, true))) continue;
      victims.push(pack);
      kept -= pack.presentBytes;
    }
    return victims;
  }

  keepStaged(descriptor: PackDescriptor, pieces: readonly Uint8Array[]): void {
    this.add(descriptor);
    const pack = this.getPack(descriptor.id);
    for (const [piece, bytes] of pieces.entries())
      this.write(pack, { piece, mask: fullPieceMask(descriptor, piece), bytes });
  }
}

function locationKey(dedupScope: DedupScope, digest: Uint8Array): string {
  return `${dedupScope} ${Buffer.from(digest.buffer, digest.byteOffset, digest.byteLength).toString('latin1')}`;
}

export function sum(numbers: readonly number[]): number {
  return numbers.reduce((total, number) => total + number, 0);
}
