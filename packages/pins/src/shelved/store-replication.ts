/** Begins the copies of the snapshots that no host has, and finds out why a snapshot is not ready. */
import { imageKeyOf } from '@quarry/content';
import type { ImageRef, ManifestId } from '@quarry/content';
import { DEFAULT_GROUP, findHome, type HostGroups } from '../groups.ts';
import type { ReplicaHost, HostCapacity, Snapshot } from './replica-facts.ts';
import { decideReads, lacksSource, sentBySeeder } from './decide-reads.ts';
import type { Unready } from './forecast.ts';
import type { KnownSnapshotsDeps } from './known-snapshots.ts';
import { holdersIn, capacityOf, type KnownSnapshot } from './listed-pins.ts';
import { SeederReads, type OnDelivered, type SeederReadsDeps } from './seeder-reads.ts';
import type { Estimate, SnapshotTable } from './snapshot-table.ts';
import { ageOf, type GlanceSnapshot } from './snapshots.ts';

export interface StoreReplicationDeps extends SeederReadsDeps, Pick<KnownSnapshotsDeps, 'secretOf'> {
  readonly hostList: Pick<HostGroups, 'lastGroupOf' | 'allGroups'>;
  /** The connected compute hosts. */
  readonly hosts: () => readonly ReplicaHost[];
  /** The shelved snapshots that this seeder knows, signed or not. */
  readonly snapshots: () => readonly GlanceSnapshot[];
  readonly isMakingRawImage: (image: ImageRef) => boolean;
  readonly wantedReplicas: () => number;
  readonly recentMs: number;
  /** See `decideReads`. */
  readonly pinnedPart: number;
}

export interface ClusterFacts {
  /** The snapshots that have a pin or an offer, or that a seeder holds for their hosts. */
  readonly known: readonly KnownSnapshot[];
  /** The time of their ages. */
  readonly wallMs: number;
  readonly hosts: readonly HostCapacity[];
  /** False while hosts with a copy may exist that this seeder has not seen since its start. */
  readonly hasSeenHosts: boolean;
  readonly findUnable: (manifest: ManifestId) => ReadonlySet<string>;
}

const REPLICATING: Unready = { reason: 'replicating' };
/** Time in which a host learns that its offer is signed, and gets its pin. A delivered snapshot gets one as quickly. */
const PIN_WITHIN_MS = 60_000;
/** Time for which a failed copy may try again, after a seeder has got its chunks. */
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

  /** The reason as of the last `plan`, in case that hosts lack chunks of the snapshot. */
  explain(image: ImageRef): Unready {
    return this.#reasons.get(image) ?? REPLICATING;
  }

  /** Where a copy from the store belongs. The host that has shelved is unknown, so there must be only one group. */
  findGroup(): string | undefined {
    const [group, ...others] = this.#deps.hostList.allGroups();
    // An operator approves dedicated hosts first, and the others some minutes later.
    const mayGetOthers = group !== DEFAULT_GROUP && this.#deps.hosts().some((host) => host.group === undefined);
    return others.length > 0 || mayGetOthers ? undefined : group;
  }

  /** Ends the deliveries that are over. The result lets the others count as sent by a seeder. */
  withDeliveries(snapshots: readonly KnownSnapshot[]): KnownSnapshot[] {
    const { delivered } = this.reads;
    const byImage = new Map(snapshots.flatMap((one) => (one.wanted ? [[one.image, one]] : [])));
    for (const [image, atMs] of delivered) {
      const states = byImage.get(image)?.copies.map(({ state }) => state) ?? [];
      const maxMs = states.length === 0 ? PIN_WITHIN_MS : DELIVERY_MS;
      const isLate = !states.includes('filling') && this.#deps.clock.now() - atMs > maxMs;
      if (isLate || states.includes('complete')) delivered.delete(image);
    }
    return snapshots.map((one) => (one.wanted && delivered.has(one.image) ? sentBySeeder(one) : one));
  }

  /** Finds the reasons. If `mayRead`, it also has the seeders read the snapshots that have a place. */
  async plan(facts: ClusterFacts, { mayRead }: { readonly mayRead: boolean }): Promise<void> {
    const { snapshots, hostList, wantedReplicas, recentMs, pinnedPart } = this.#deps;
    const byImage = new Map(facts.known.flatMap((one) => (one.wanted ? [[one.image, one]] : [])));
    const group = this.findGroup();
    const findObstacle = this.#createObstacleCheck(facts);
    const estimate = this.#table.createEstimate();
    const reasons = new Map<ImageRef, Unready>();
    const unreplicated = new Set<ImageRef>();
    const candidates: (Snapshot & { readonly glance: GlanceSnapshot })[] = [];
    for (const glance of snapshots()) {
      const { ref } = glance;
      const known = byImage.get(ref);
      const age = ageOf(glance, facts.wallMs, recentMs);
      if (!age.isRecent) continue;
      if (known && !lacksSource(known)) {
        reasons.set(ref, explainReplicas(known));
        continue;
      }
      unreplicated.add(ref);
      const first = holdersIn([], glance.shelvedOn);
      const home = known?.group ?? (first.length > 0 ? findHome(first, hostList)?.group : group);
      const obstacle = findObstacle(glance, home);
      reasons.set(ref, obstacle ?? this.reads.findRefusal(ref) ?? (known ? explainReplicas(known) : REPLICATING));
      if (obstacle || !this.reads.mayRequest(ref)) continue;
      const snapshot = known ?? { ...(await this.#describe(glance, estimate, facts)), ...age };
      candidates.push({ ...snapshot, group: home, glance });
    }
    const replaced = new Set(candidates.map(({ glance }) => byImage.get(glance.ref)));
    const others = facts.known.filter((one) => !replaced.has(one));
    const settings = { wantedReplicas: wantedReplicas(), pinnedPart };
    const { placed, unplaced } = decideReads({ candidates, others }, facts.hosts, settings);
    for (const [{ glance }, noCapacity] of unplaced)
      reasons.set(glance.ref, this.reads.findRefusal(glance.ref) ?? this.#foreseeRefusal(glance) ?? noCapacity);
    this.#reasons = reasons;
    this.reads.retain(unreplicated);
    this.reads.want(mayRead ? placed.flatMap(({ glance }) => imageKeyOf({ hash: undefined, ...glance }) ?? []) : []);
  }

  /** No seeder is asked for a snapshot without a place. But more room is no remedy if the seeder would refuse it. */
  #foreseeRefusal({ ref, imageBytes, backgroundBytes = 0, isTaken, reason }: GlanceSnapshot): Unready | undefined {
    if (this.#table.isInCache(ref)) return undefined;
    if (backgroundBytes >= imageBytes) return { reason: 'already-read' };
    return isTaken === false ? { reason: 'seeder-refused', detail: reason } : undefined;
  }

  /** The result says why no copy of a snapshot may begin at the store now. */
  #createObstacleCheck({ hosts, hasSeenHosts }: ClusterFacts) {
    const { hostList, isMakingRawImage, wantedReplicas, clock } = this.#deps;
    const hasSeveralGroups = hostList.allGroups().size > 1;
    const groupsWithHosts = new Set(hosts.flatMap(({ isAvailable, group }) => (isAvailable ? group : [])));
    return ({ ref, stage, seeded, shelvedOn }: GlanceSnapshot, group: string | undefined): Unready | undefined => {
      const isNew = stage === 'seeded' && seeded !== undefined && clock.wallMs() - seeded.atMs < PIN_WITHIN_MS;
      const mayGetPin = ref !== this.reads.current && (stage === 'queued' || isNew || isMakingRawImage(ref));
      if (mayGetPin) return this.reads.findRefusal(ref) ?? REPLICATING;
      if (wantedReplicas() < 2) return { reason: 'replication-off' };
      if (!hasSeenHosts) return { reason: 'hosts-offline' };
      if (group === undefined) return { reason: hasSeveralGroups && !shelvedOn ? 'no-group' : 'no-host' };
      return groupsWithHosts.has(group) ? undefined : { reason: 'no-host' };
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
      copies: [],
      offer: 'none',
      mayAdd: true,
    };
  }
}

function explainReplicas({ pins }: KnownSnapshot): Unready {
  const reachable = pins.filter(({ listing }) => capacityOf(listing).isAvailable).map(({ pin }) => pin);
  if (pins.length > 0 && reachable.length === 0) return { reason: 'hosts-offline' };
  const [first] = reachable;
  const haveAllFailed =
    first !== undefined && reachable.every(({ state, isPartial }) => state === 'failed' || isPartial);
  return haveAllFailed ? { reason: 'replication-failed', detail: first.reason } : REPLICATING;
}
