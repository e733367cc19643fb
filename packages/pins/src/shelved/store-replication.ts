/** Replicates snapshots that no host holds from the Glance store, and determines why a snapshot is not ready. */
import { imageKeyOf } from '@quarry/content';
import type { ImageRef, ManifestId } from '@quarry/content';
import { counted } from '@quarry/runtime';
import { findHome, type HostGroups } from '../groups.ts';
import type { ReplicaHost, HostCapacity, Snapshot } from './replica-facts.ts';
import { decideReads, needsSource, sentBySeeder } from './decide-reads.ts';
import type { Unready } from './forecast.ts';
import type { KnownSnapshotsDeps } from './known-snapshots.ts';
import { holdersIn, capacityOf, type KnownSnapshot } from './listed-pins.ts';
import { SeederReads, type OnDelivered, type SeederReadsDeps } from './seeder-reads.ts';
import { onlyGroupOf } from './served-projects.ts';
import type { Estimate, SnapshotTable } from './snapshot-table.ts';
import { ageOf, type GlanceSnapshot } from './snapshots.ts';

export interface StoreReplicationDeps extends SeederReadsDeps, Pick<KnownSnapshotsDeps, 'secretOf' | 'served'> {
  readonly hostList: Pick<HostGroups, 'lastGroupOf' | 'allGroups'>;
  /** The connected compute hosts. */
  readonly hosts: () => readonly ReplicaHost[];
  /** All shelved snapshots known to this seeder, whether or not they are signed. */
  readonly snapshots: () => readonly GlanceSnapshot[];
  readonly isMakingRawImage: (image: ImageRef) => boolean;
  readonly wantedReplicas: () => number;
  readonly recentMs: number;
  /** The fraction of a cache (0 to 1) that replicas can fill. */
  readonly pinnedFraction: number;
}

export interface ClusterFacts {
  /** The snapshots that have a pin or an offer, or that a seeder has cached for replication. */
  readonly known: readonly KnownSnapshot[];
  /** The reference time from which snapshot ages are computed. */
  readonly wallMs: number;
  readonly hosts: readonly HostCapacity[];
  /** False while hosts that this seeder has not seen since startup may hold replicas. */
  readonly hasSeenHosts: boolean;
  readonly findUnable: (manifest: ManifestId) => ReadonlySet<string>;
}

const REPLICATING: Unready = { reason: 'replicating' };
/**
 * Time allowed for a host to learn that its offer is signed and to receive its pin. The same limit applies to pinning a
 * snapshot that a seeder has cached for replication.
 */
const PIN_WITHIN_MS = 60_000;
/** How long a failed replica can keep retrying after a seeder has cached the snapshot's chunks. */
const DELIVERY_MS = 600_000;

export class StoreReplication {
  readonly reads: SeederReads;
  readonly #deps: StoreReplicationDeps;
  readonly #table: SnapshotTable;
  #reasons: ReadonlyMap<ImageRef, Unready> = new Map();

  constructor(deps: StoreReplicationDeps, table: SnapshotTable, onDelivered: OnDelivered) {
    this.#deps = deps;
    this.#table = table;
    this.reads = new SeederReads(deps, onDelivered);
  }

  /** Explains why a snapshot was not ready as of the last `plan`. Call this only for a snapshot that is not ready. */
  explain(image: ImageRef): Unready {
    return this.#reasons.get(image) ?? REPLICATING;
  }

  /**
   * Drops completed and timed-out deliveries, then marks the snapshots that are still being delivered as available from
   * a seeder.
   */
  withDeliveries(snapshots: readonly KnownSnapshot[]): KnownSnapshot[] {
    const { delivered } = this.reads;
    const byImage = new Map(snapshots.flatMap((one) => (one.wanted ? [[one.image, one]] : [])));
    for (const [image, atMs] of delivered) {
      const states = byImage.get(image)?.replicas.map(({ state }) => state) ?? [];
      const maxMs = states.length === 0 ? PIN_WITHIN_MS : DELIVERY_MS;
      const isOverdue = !states.includes('filling') && this.#deps.clock.now() - atMs > maxMs;
      if (isOverdue || states.includes('complete')) delivered.delete(image);
    }
    return snapshots.map((one) => (one.wanted && delivered.has(one.image) ? sentBySeeder(one) : one));
  }

  /**
   * Recomputes why each snapshot is not ready. If `mayRead` is set, also schedules seeder reads for the snapshots that
   * hosts have capacity for.
   */
  async plan(facts: ClusterFacts, { mayRead }: { readonly mayRead: boolean }): Promise<void> {
    const { snapshots, hostList, served, wantedReplicas, recentMs, pinnedFraction } = this.#deps;
    const byImage = new Map(facts.known.flatMap((one) => (one.wanted ? [[one.image, one]] : [])));
    const findBlocker = this.#createBlockerCheck(facts);
    const estimate = this.#table.createEstimate();
    const reasons = new Map<ImageRef, Unready>();
    const unreplicated = new Set<ImageRef>();
    const candidates: (Snapshot & { readonly glance: GlanceSnapshot })[] = [];
    for (const glance of snapshots()) {
      const { ref } = glance;
      const known = byImage.get(ref);
      const age = ageOf(glance, facts.wallMs, recentMs);
      if (!age.isRecent) continue;
      if (glance.purge && !glance.isRequested) {
        reasons.set(ref, { reason: 'purged' });
        continue;
      }
      if (known && !needsSource(known)) {
        reasons.set(ref, explainReplicas(known));
        continue;
      }
      unreplicated.add(ref);
      const first = holdersIn([], glance.shelvedOn);
      const home =
        known?.group ?? (first.length > 0 ? findHome(first, hostList)?.group : onlyGroupOf(served.groupsFor(glance)));
      const blocker = findBlocker(glance, home);
      reasons.set(ref, blocker ?? this.reads.findRefusal(ref) ?? (known ? explainReplicas(known) : REPLICATING));
      if (blocker || !this.reads.mayRequest(ref)) continue;
      const snapshot = known ?? { ...(await this.#describe(glance, estimate, facts)), ...age };
      candidates.push({ ...snapshot, group: home, glance });
    }
    const replaced = new Set(candidates.map(({ glance }) => byImage.get(glance.ref)));
    const others = facts.known.filter((one) => !replaced.has(one));
    const settings = { wantedReplicas: wantedReplicas(), pinnedFraction };
    const { placed, unplaced } = decideReads({ candidates, others }, facts.hosts, settings);
    for (const [{ glance }, noCapacity] of unplaced)
      reasons.set(glance.ref, this.reads.findRefusal(glance.ref) ?? this.#predictRefusal(glance) ?? noCapacity);
    this.#reasons = reasons;
    this.reads.retain(unreplicated);
    this.reads.want(mayRead ? placed.flatMap(({ glance }) => imageKeyOf({ hash: undefined, ...glance }) ?? []) : []);
  }

  /**
   * Predicts whether a seeder would refuse to read the snapshot. A seeder is never asked for a snapshot that no host
   * has capacity for, but reporting `no-capacity` would be misleading if the read would be refused anyway.
   */
  #predictRefusal({ ref, imageBytes, backgroundBytes = 0, isTaken, reason }: GlanceSnapshot): Unready | undefined {
    if (this.#table.isInCache(ref)) return undefined;
    if (backgroundBytes >= imageBytes) return { reason: 'already-read' };
    return isTaken === false ? { reason: 'seeder-refused', detail: reason } : undefined;
  }

  /** Returns a function that reports why a snapshot cannot currently be replicated from the Glance store. */
  #createBlockerCheck({ hosts, hasSeenHosts }: ClusterFacts) {
    const { hostList, served, isMakingRawImage, wantedReplicas, clock } = this.#deps;
    const hasGroups = hostList.allGroups().size > 0;
    const groupsWithHosts = new Set(hosts.flatMap(({ isAvailable, group }) => (isAvailable ? group : [])));
    const waiting = this.#deps.hosts().filter(({ group }) => group === undefined).length;
    const detail =
      waiting > 0 ? `${counted(waiting, 'host')} ${waiting === 1 ? 'is' : 'are'} awaiting approval` : undefined;
    const noHost: Unready = { reason: 'no-host', detail };
    return (snapshot: GlanceSnapshot, group: string | undefined): Unready | undefined => {
      const { ref, stage, seeded, shelvedOn } = snapshot;
      const isNew = stage === 'seeded' && seeded !== undefined && clock.wallMs() - seeded.atMs < PIN_WITHIN_MS;
      const mayGetPin = ref !== this.reads.current && (stage === 'queued' || isNew || isMakingRawImage(ref));
      if (mayGetPin) return this.reads.findRefusal(ref) ?? REPLICATING;
      if (wantedReplicas() < 2) return { reason: 'replication-off' };
      // Waiting for more hosts to connect does not help while none is approved.
      if (waiting > 0 && !hasGroups) return noHost;
      if (!hasSeenHosts) return { reason: 'hosts-offline' };
      if (group === undefined) return hasGroups && !shelvedOn ? explainNoGroup(served.groupsFor(snapshot)) : noHost;
      return groupsWithHosts.has(group) ? undefined : noHost;
    };
  }

  async #describe(
    snapshot: GlanceSnapshot,
    estimate: Estimate,
    { findUnable }: ClusterFacts,
  ): Promise<Omit<Snapshot, 'ageMs' | 'isRecent' | 'group'>> {
    const { ref, dedupScope = '', seeded } = snapshot;
    const signed = seeded && (await this.#table.find(ref, []));
    const size = signed?.size ?? (await estimate(snapshot));
    const secret = this.#deps.secretOf(ref);
    const unable = signed ? findUnable(signed.record.manifest) : new Set<string>();
    return {
      ...size,
      secret,
      unable,
      project: dedupScope,
      firstHost: undefined,
      replicas: [],
      offer: 'none',
      mayAdd: true,
    };
  }
}

function explainNoGroup(servedGroups: ReadonlySet<string>): Unready {
  const detail =
    servedGroups.size === 0
      ? 'no approved host has recently shelved or unshelved an instance of the project'
      : 'several host groups have served the project';
  return { reason: 'no-group', detail };
}

function explainReplicas({ pins }: KnownSnapshot): Unready {
  const reachable = pins.filter(({ listing }) => capacityOf(listing).isAvailable).map(({ pin }) => pin);
  if (pins.length > 0 && reachable.length === 0) return { reason: 'hosts-offline' };
  const [first] = reachable;
  const haveAllFailed =
    first !== undefined && reachable.every(({ state, isPartial }) => state === 'failed' || isPartial);
  return haveAllFailed ? { reason: 'replication-failed', detail: first.reason } : REPLICATING;
}
