/** Tracks one host's capacity during replica placement, which processes replicas in descending order of priority. */
import type { PackId } from '@quarry/content';
import { keepsBase } from '../pin.ts';
import type { HostCapacity, Snapshot } from './replica-facts.ts';

type Size = Pick<Snapshot, 'bytes' | 'basePacks' | 'baseBytes'>;

/** A replica that already exists on the host. */
export interface Resident {
  /** The replica's position in the result of `rankReplicas`. */
  readonly rank: number;
  readonly tier: number;
  /** The replica's size, reset to 0 once placement has processed it. */
  bytes: number;
}

/** The base image packs of a set of replicas. Each pack is counted once. */
interface Bases {
  readonly packs: Set<PackId>;
  bytes: number;
}

export class Bin {
  readonly host: HostCapacity;
  /** The host's seed for `placementScore`. */
  readonly seed: number;
  /** Total size of the replicas that placement has kept on or added to this host so far. */
  #usedBytes = 0;
  readonly #usedBases: Bases = { packs: new Set(), bytes: 0 };
  /** The existing replicas in rank order, and the total size of those that placement has not processed yet. */
  readonly #residents: Resident[] = [];
  #undecidedBytes = 0;
  /** The base image packs of both existing and newly added replicas. */
  readonly #allBases: Bases = { packs: new Set(), bytes: 0 };

  constructor(host: HostCapacity, seed: number) {
    this.host = host;
    this.seed = seed;
  }

  /** Registers an existing replica. Must be called in rank order, before placement processes the first replica. */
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

  /** Allocates capacity for a replica that is kept or added. */
  take(size: Size): void {
    this.#usedBytes += size.bytes;
    this.#addBase(this.#usedBases, size);
    this.#addBase(this.#allBases, size);
  }

  /** Whether the replica fits alongside all higher-priority replicas. */
  hasSpace(size: Size): boolean {
    return this.host.capacityBytes > 0 && this.#missingBytes(size, this.#usedBytes, this.#usedBases) <= 0;
  }

  /**
   * Returns the highest-priority replica that the new one would evict, or undefined if the host has enough free space.
   */
  findVictim(size: Size): Resident | undefined {
    let missingBytes = this.#missingBytes(size, this.#usedBytes + this.#undecidedBytes, this.#allBases);
    let victim: Resident | undefined;
    for (let at = this.#residents.length - 1; at >= 0 && missingBytes > 0; at -= 1) {
      victim = this.#residents[at];
      missingBytes -= victim?.bytes ?? 0;
    }
    return victim;
  }

  /** Returns the capacity shortfall, which is 0 or negative if the replica fits. */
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
