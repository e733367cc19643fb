/** The room of one host while the copies are decided, the most valuable one first. Pure. */
import type { PackId } from '@quarry/content';
import { keepsBase } from '../pin.ts';
import type { HostCapacity, Snapshot } from './replica-facts.ts';

type Size = Pick<Snapshot, 'bytes' | 'basePacks' | 'baseBytes'>;

/** A copy that a host has already. */
export interface Resident {
  /** The place in the list of `rankReplicas`. */
  readonly rank: number;
  readonly tier: number;
  /** 0 as soon as the copy is decided. */
  bytes: number;
}

/** The base packs of some copies. Each counts once. */
interface Bases {
  readonly packs: Set<PackId>;
  bytes: number;
}

export class Bin {
  readonly host: HostCapacity;
  /** For `placementScore`. */
  readonly seed: number;
  /** The size of the copies that stay or arrive, as far as they are decided. */
  #usedBytes = 0;
  readonly #usedBases: Bases = { packs: new Set(), bytes: 0 };
  /** The existing copies in the order of their ranks, and the size of those that are not decided yet. */
  readonly #residents: Resident[] = [];
  #undecidedBytes = 0;
  /** The base packs of the residents, and of the copies that arrive. */
  readonly #allBases: Bases = { packs: new Set(), bytes: 0 };

  constructor(host: HostCapacity, seed: number) {
    this.host = host;
    this.seed = seed;
  }

  /** Call it in the order of the ranks, before the first copy is decided. */
  addResident(size: Size, { rank, tier }: Omit<Resident, 'bytes'>): Resident {
    const resident = { rank, tier, bytes: size.bytes };
    this.#residents.push(resident);
    this.#undecidedBytes += size.bytes;
    this.#addBase(this.#allBases, size);
    return resident;
  }

  markDecided(resident: Resident): void {
    this.#undecidedBytes -= resident.bytes;
    resident.bytes = 0;
  }

  /** Counts a copy that stays or arrives. */
  take(size: Size): void {
    this.#usedBytes += size.bytes;
    this.#addBase(this.#usedBases, size);
    this.#addBase(this.#allBases, size);
  }

  /** Whether the copy fits beside all that are worth more. */
  hasSpace(size: Size): boolean {
    return this.host.capacityBytes > 0 && this.#missingBytes(size, this.#usedBytes, this.#usedBases) <= 0;
  }

  /** The most valuable copy that loses its room to the new one. Undefined: the host has free room. */
  findVictim(size: Size): Resident | undefined {
    let missingBytes = this.#missingBytes(size, this.#usedBytes + this.#undecidedBytes, this.#allBases);
    let victim: Resident | undefined;
    for (let at = this.#residents.length - 1; at >= 0 && missingBytes > 0; at -= 1) {
      victim = this.#residents[at];
      missingBytes -= victim?.bytes ?? 0;
    }
    return victim;
  }

  /** 0 or less if the copy fits. */
  #missingBytes(size: Size, usedBytes: number, bases: Bases): number {
    const { capacityBytes, capacityWithBasesBytes } = this.host;
    const withoutBases = usedBytes + size.bytes - capacityBytes;
    let withBases = usedBytes + size.bytes + bases.bytes - capacityWithBasesBytes;
    if (keepsBase(size.baseBytes, capacityWithBasesBytes))
      for (const [pack, bytes] of size.basePacks) withBases += bases.packs.has(pack) ? 0 : bytes;
    return Math.max(withoutBases, withBases);
  }

  #addBase(bases: Bases, { basePacks, baseBytes }: Size): void {
    if (!keepsBase(baseBytes, this.host.capacityWithBasesBytes)) return;
    for (const [pack, bytes] of basePacks) {
      if (!bases.packs.has(pack)) bases.bytes += bytes;
      bases.packs.add(pack);
    }
  }
}
