/** Collects the facts of the decision about each snapshot that has a pin or a sender. */
import { imageKeyOf } from '@quarry/content';
import type { ImageKey, ImageRecord, ImageRef } from '@quarry/content';
import { findHome, renewedHome, type HostGroups } from '../groups.ts';
import type { ShelvedOn, WantedPin } from '../pin.ts';
import type { Snapshot } from './replica-facts.ts';
import { copyOf, holdersIn, isFromStore, unprovenSnapshotOf } from './listed-pins.ts';
import type { KnownSnapshot, ListedPin } from './listed-pins.ts';
import type { SizedRecord, SnapshotTable } from './snapshot-table.ts';
import { ageOf, type GlanceSnapshot } from './snapshots.ts';

export interface KnownSnapshotsDeps {
  readonly hostList: Pick<HostGroups, 'lastGroupOf' | 'allGroups'>;
  /** Undefined: this seeder does not know the image. */
  readonly describe: (image: ImageRef) => GlanceSnapshot | undefined;
  /** Has `describe` return this from now on, also after a restart. */
  readonly noteShelvedOn: (image: ImageRef, shelvedOn: ShelvedOn) => void;
  readonly recentMs: number;
  /** See `Snapshot.secret`. All seeders return the same. */
  readonly secretOf: (image: ImageRef) => string;
}

/** What the running loop knows. */
export interface RoundFacts {
  readonly table: SnapshotTable;
  /** One time for all ages. Glance has whole seconds, and snapshots of equal age must keep their order. */
  readonly wallMs: number;
  /** The group of a copy from the store. */
  readonly storeGroup: string | undefined;
  /** The offer can be older than the entry of the image on this seeder. */
  readonly findOffer: (image: ImageRef) => ShelvedOn | undefined;
  readonly findRecent: (record: ImageRecord) => Pick<Snapshot, 'offer' | 'mayAdd' | 'unable'>;
  /** Called if a host has pinned a snapshot of which this seeder has no record. */
  readonly onUnsigned: (key: ImageKey) => void;
}

export async function findKnownSnapshots(
  deps: KnownSnapshotsDeps,
  pinsByImage: ReadonlyMap<ImageRef, readonly ListedPin[]>,
  round: RoundFacts,
): Promise<KnownSnapshot[]> {
  const { describe, hostList, recentMs } = deps;
  const hasSeveralGroups = hostList.allGroups().size > 1;
  const storeHome = round.storeGroup === undefined ? undefined : { host: '', group: round.storeGroup };

  const snapshotOf = ({ record, size }: SizedRecord, glance: GlanceSnapshot, pins: readonly ListedPin[]) => {
    const holders = holdersIn(pins, glance.shelvedOn ?? round.findOffer(record.ref));
    const home = holders.length > 0 ? findHome(holders, hostList) : storeHome;
    const first = holders.length === 1 ? (home ?? holders[0]?.shelvedOn) : home;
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
      isMisplaced: hasSeveralGroups && holders.some(isFromStore),
      copies: pins.map(copyOf),
      pins,
      wanted: wantedPinOf(record, glance, home),
    };
  };

  const snapshots: KnownSnapshot[] = [];
  for (const [image, pins] of pinsByImage) {
    const glance = describe(image);
    if (!glance) continue;
    const age = ageOf(glance, round.wallMs, recentMs);
    const found = await round.table.find(
      image,
      pins.map(({ pin }) => pin),
    );
    const unsigned = found ? undefined : imageKeyOf({ hash: undefined, ...glance });
    if (unsigned) round.onUnsigned(unsigned);
    // A host that names the manifest has read the snapshot. Any other claim only takes room on that host.
    const { proven = [], unproven = [] } = Object.groupBy(pins, ({ pin }) =>
      pin.manifest === found?.record.manifest ? 'proven' : 'unproven',
    );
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
