/** Collects the placement inputs for every snapshot that has a pin or a source. */
import { imageKeyOf, publicScope } from '@quarry/content';
import type { ImageKey, ImageRecord, ImageRef } from '@quarry/content';
import { findHome, isFromStore, renewedHome, type Holder, type HostGroups } from '../groups.ts';
import type { ShelvedOn, WantedPin } from '../pin.ts';
import type { Snapshot } from './replica-facts.ts';
import { crediblePins, replicaOf, holdersIn, unprovenSnapshotOf } from './listed-pins.ts';
import type { KnownSnapshot, ListedPin } from './listed-pins.ts';
import { onlyGroupOf, type ServedProjects } from './served-projects.ts';
import type { SizedRecord, SnapshotTable } from './snapshot-table.ts';
import { ageOf, type GlanceSnapshot } from './snapshots.ts';

export interface KnownSnapshotsDeps {
  readonly hostList: Pick<HostGroups, 'lastGroupOf' | 'allGroups'>;
  readonly served: ServedProjects;
  /** Returns undefined if this seeder does not know the image. */
  readonly describe: (image: ImageRef) => GlanceSnapshot | undefined;
  /** Persists where the instance was shelved, so that `describe` returns it from now on, even after a restart. */
  readonly noteShelvedOn: (image: ImageRef, shelvedOn: ShelvedOn) => void;
  readonly recentMs: number;
  /** See `Snapshot.secret`. Every seeder returns the same value for a given image. */
  readonly secretOf: (image: ImageRef) => string;
}

/** State that the replication loop provides for the current round. */
export interface RoundFacts {
  readonly table: SnapshotTable;
  /**
   * The single reference time for all ages. Glance timestamps have one-second resolution, and snapshots of equal age
   * must keep a stable order.
   */
  readonly wallMs: number;
  /** False until `served` reflects the pins of all hosts. Until then, no replica is removed on its account. */
  readonly isServedComplete: boolean;
  /**
   * Returns where the instance was shelved according to a recent offer. An offer can arrive before this seeder knows
   * the image.
   */
  readonly findOffer: (image: ImageRef) => ShelvedOn | undefined;
  readonly findRecent: (record: ImageRecord) => Pick<Snapshot, 'offer' | 'mayAdd' | 'unable'>;
  /** Called when a host has pinned a snapshot for which this seeder has no image record. */
  readonly onUnsigned: (key: ImageKey) => void;
}

export async function findKnownSnapshots(
  deps: KnownSnapshotsDeps,
  pinsByImage: ReadonlyMap<ImageRef, readonly ListedPin[]>,
  round: RoundFacts,
): Promise<KnownSnapshot[]> {
  const { describe, hostList, served, recentMs } = deps;

  /** Like `findHome`, for a snapshot whose shelving host is unknown. Its replicas stay while their group is allowed. */
  const findStoreHome = (glance: GlanceSnapshot, holders: readonly Holder[]): ShelvedOn | undefined => {
    const allowed = served.groupsFor(glance);
    const group = holders.length > 0 ? findHome(holders, hostList)?.group : onlyGroupOf(allowed);
    return group !== undefined && allowed.has(group) ? { host: '', group } : undefined;
  };

  const snapshotOf = ({ record, size }: SizedRecord, glance: GlanceSnapshot, pins: readonly ListedPin[]) => {
    const offered = round.findOffer(record.ref);
    const holders = holdersIn(pins, glance.shelvedOn ?? offered);
    const home = holders.every(isFromStore) ? findStoreHome(glance, holders) : findHome(holders, hostList);
    // An unapproved host can report any pin, so only its offer shows that it shelved the instance.
    const first = home ?? (holders.length === 1 && holders[0]?.host === offered?.host ? offered : undefined);
    const remembered = renewedHome(glance.shelvedOn, first) ?? first;
    if (remembered?.host && remembered !== glance.shelvedOn) deps.noteShelvedOn(record.ref, remembered);
    return {
      ...size,
      ...round.findRecent(record),
      image: record.ref,
      secret: deps.secretOf(record.ref),
      project: record.dedupScope,
      group: home?.group,
      firstHost: home?.host,
      isMisplaced: round.isServedComplete && !home && holders.some(isFromStore),
      replicas: pins.map(replicaOf),
      pins,
      wanted: wantedPinOf(record, glance, home),
    };
  };

  const snapshots: KnownSnapshot[] = [];
  for (const [image, pins] of pinsByImage) {
    const glance = describe(image);
    if (!glance) continue;
    const age = ageOf(glance, round.wallMs, recentMs);
    if (glance.dedupScope === publicScope) {
      // The owner has published the snapshot, or a malicious host has fabricated the pin.
      snapshots.push(...pins.map((listed) => ({ ...unprovenSnapshotOf(listed, age), isMisplaced: true })));
      continue;
    }
    const found = await round.table.find(
      image,
      pins.map(({ pin }) => pin),
    );
    const unsigned = found ? undefined : imageKeyOf({ hash: undefined, ...glance });
    if (unsigned) round.onUnsigned(unsigned);
    // A pin with the correct manifest ID proves that the host has read the snapshot. A pin with any other ID is not
    // treated as a replica, but still counts against the host's capacity.
    const matching = pins.filter(({ pin }) => pin.manifest === found?.record.manifest);
    const proven = crediblePins(matching, hostList);
    const unproven = pins.filter(({ listing }) => !proven.some((other) => other.listing === listing));
    if (found) snapshots.push({ ...snapshotOf(found, glance, proven), ...age });
    const isMisplaced = proven.some(({ pin }) => pin.state === 'complete');
    snapshots.push(...unproven.map((listed) => ({ ...unprovenSnapshotOf(listed, age), isMisplaced })));
  }
  return snapshots;
}

export function wantedPinOf(
  record: ImageRecord,
  { baseImage }: Pick<GlanceSnapshot, 'baseImage'>,
  shelvedOn: ShelvedOn | undefined,
): WantedPin {
  return { owner: 'shelve', record, lifeMs: Infinity, shelvedOn, baseImage };
}
