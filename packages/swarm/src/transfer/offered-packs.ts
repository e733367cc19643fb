import { maskedBytes } from '@quarry/content';
import type { PackDescriptor, PackId, PackStore, PackAccess } from '@quarry/content';
import { fullMasks, shapeFor, masksOf, emptyMasks } from '../scheduler/piece-masks.ts';
import type { LedgerEvent } from '../scheduler/ledger-events.ts';
import type { SeederLedger } from '../scheduler/seeder-ledger.ts';
import type { PackShape } from '../scheduler/piece-masks.ts';

/**
 * The packs that a seeder offers: their shapes, and who may have them. Keeps deleted packs as long as the ledger knows
 * them.
 */
export class OfferedPacks {
  readonly #store: PackStore;
  readonly #report: (event: LedgerEvent) => void;
  readonly #shapes = new Map<PackId, PackShape>();
  readonly #accesses = new Map<PackId, PackAccess>();
  readonly #gone = new Set<PackId>();
  readonly #pieceBytes = new Map<PackId, number>();

  constructor(store: PackStore, report: (event: LedgerEvent) => void) {
    this.#store = store;
    this.#report = report;
  }

  shapeOf(pack: PackId): PackShape | undefined {
    return this.#shapes.get(pack);
  }

  accessOf(pack: PackId): PackAccess | undefined {
    return this.#accesses.get(pack);
  }

  /** Reports to the ledger what the store has of the pack. */
  report(pack: PackId): void {
    const present = this.#store.present(pack);
    const shape = present ? shapeFor(present.chunkCount) : this.#shapes.get(pack);
    if (!shape) return;
    this.#shapes.set(pack, shape);
    const access = this.#store.access(pack);
    if (access) this.#accesses.set(pack, access);
    if (present) this.#gone.delete(pack);
    else this.#gone.add(pack);
    const masks = present ? masksOf(present) : emptyMasks(shape.pieceCount);
    const isPlain = !this.#store.hasFrames(pack);
    this.#report({ kind: 'holds', pack, masks, isPlain, pieceBytes: this.#pieceBytes.get(pack), isGone: !present });
  }

  /** Reports the size of the pieces of a pack, once. */
  measure(descriptor: PackDescriptor): void {
    if (this.#pieceBytes.has(descriptor.id) || !this.#shapes.has(descriptor.id)) return;
    this.#pieceBytes.set(descriptor.id, largestPieceBytes(descriptor));
    this.report(descriptor.id);
  }

  forgetGone({ knows }: Pick<SeederLedger, 'knows'>): void {
    for (const pack of this.#gone) {
      if (knows(pack)) continue;
      this.#gone.delete(pack);
      this.#shapes.delete(pack);
      this.#accesses.delete(pack);
      this.#pieceBytes.delete(pack);
    }
  }
}

function largestPieceBytes(descriptor: PackDescriptor): number {
  return fullMasks(descriptor).reduce((most, mask, piece) => Math.max(most, maskedBytes(descriptor, piece, mask)), 0);
}
