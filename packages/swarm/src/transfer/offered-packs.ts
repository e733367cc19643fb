import { pieceMask } from '@quarry/content';
import type { PackId, PackStore, PackAccess } from '@quarry/content';
import { fullMask, shapeFor, masksOf, emptyMasks } from '../scheduler/piece-masks.ts';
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
  /** Only uncompressed pieces can be sent in parts. */
  readonly #plain: PlainPacks;

  constructor(store: PackStore, report: (event: LedgerEvent) => void) {
    this.#store = store;
    this.#report = report;
    this.#plain = createPlainPacks(store);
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
    this.#report({ kind: 'holds', pack, masks, isPlain: this.#plain.has(pack), isGone: !present });
  }

  /** Finds out whether these packs have compressed pieces. */
  look(packs: readonly PackId[]): Promise<void> {
    return this.#plain.look(packs);
  }

  /** The pack has a compressed piece. */
  hasFrame(pack: PackId): void {
    if (this.#plain.refute(pack)) this.report(pack);
  }

  forgetGone({ knows }: Pick<SeederLedger, 'knows'>): void {
    for (const pack of this.#gone) {
      if (knows(pack)) continue;
      this.#gone.delete(pack);
      this.#shapes.delete(pack);
      this.#accesses.delete(pack);
      this.#plain.forget(pack);
    }
  }
}

/** Packs of which no piece seems to be kept as a zstd frame. An ingest keeps frames of an image or none, so a few pieces tell. */
interface PlainPacks {
  /** Looks at a few pieces of each that it has not looked at before. Never rejects. */
  look(packs: readonly PackId[]): Promise<void>;
  has(pack: PackId): boolean;
  /** A frame was seen. Returns whether the pack counted as plain. */
  refute(pack: PackId): boolean;
  /** The pack is gone. */
  forget(pack: PackId): void;
}

const LOOKED_AT = 4;

function createPlainPacks(store: PackStore): PlainPacks {
  const looks = new Map<PackId, Promise<void>>();
  const plain = new Set<PackId>();

  const lookAt = async (pack: PackId): Promise<void> => {
    const present = store.present(pack);
    if (!present) return void looks.delete(pack);
    const shape = shapeFor(present.chunkCount);
    const isWhole = (piece: number): boolean =>
      pieceMask(present, piece, shape.chunksPerPiece) === fullMask(shape, piece);
    const whole = Array.from({ length: shape.pieceCount }, (_, piece) => piece).filter(isWhole);
    if (whole.length === 0) return void looks.delete(pack);
    try {
      for (let i = 0; i < LOOKED_AT; i += 1) {
        const piece = whole[Math.floor((i * whole.length) / LOOKED_AT)] as number;
        if ((await store.readStored(pack, piece)).encoding === 'zstd') return;
      }
      plain.add(pack);
    } catch {
      // It is not there any more, or cannot be read: whoever gives it will see.
    }
  };
  return {
    async look(packs) {
      for (const pack of packs) {
        const look = looks.get(pack) ?? Promise.resolve().then(() => lookAt(pack));
        looks.set(pack, look);
        await look;
      }
    },
    has: (pack) => plain.has(pack),
    refute: (pack) => plain.delete(pack),
    forget(pack) {
      looks.delete(pack);
      plain.delete(pack);
    },
  };
}
