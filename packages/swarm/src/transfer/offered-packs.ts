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
  sample(packs: readonly PackId[]): Promise<void> {
    return this.#plain.sample(packs);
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

/**
 * Tracks the packs that seem to have no zstd frames. An ingest decides once per image whether to keep frames, so a few
 * sample pieces are enough.
 */
interface PlainPacks {
  /** Reads a few pieces of each pack that was not sampled yet. Never rejects. */
  sample(packs: readonly PackId[]): Promise<void>;
  has(pack: PackId): boolean;
  /** A frame was seen. Returns whether the pack counted as plain. */
  refute(pack: PackId): boolean;
  /** The pack is gone. */
  forget(pack: PackId): void;
}

const SAMPLED_PIECES = 4;

function createPlainPacks(store: PackStore): PlainPacks {
  const samplings = new Map<PackId, Promise<void>>();
  const plain = new Set<PackId>();

  const samplePack = async (pack: PackId): Promise<void> => {
    const present = store.present(pack);
    if (!present) return void samplings.delete(pack);
    const shape = shapeFor(present.chunkCount);
    const isWhole = (piece: number): boolean =>
      pieceMask(present, piece, shape.chunksPerPiece) === fullMask(shape, piece);
    const whole = Array.from({ length: shape.pieceCount }, (_, piece) => piece).filter(isWhole);
    if (whole.length === 0) return void samplings.delete(pack);
    try {
      for (let i = 0; i < SAMPLED_PIECES; i += 1) {
        const piece = whole[Math.floor((i * whole.length) / SAMPLED_PIECES)] as number;
        if ((await store.readStored(pack, piece)).encoding === 'zstd') return;
      }
      plain.add(pack);
    } catch {
      // The piece is missing or unreadable. The request that sends it handles that.
    }
  };
  return {
    async sample(packs) {
      for (const pack of packs) {
        const sampling = samplings.get(pack) ?? Promise.resolve().then(() => samplePack(pack));
        samplings.set(pack, sampling);
        await sampling;
      }
    },
    has: (pack) => plain.has(pack),
    refute: (pack) => plain.delete(pack),
    forget(pack) {
      samplings.delete(pack);
      plain.delete(pack);
    },
  };
}
