/**
 * Wires up a seeder's handling of shelved snapshots: pinning replicas on compute hosts, and tracking which snapshots
 * are ready.
 */
import { deriveImageSecret, imageRef, publicScope } from '@quarry/content';
import type { DedupScope, ImageKey, ImageRecord, ImageRef, PeerId } from '@quarry/content';
import type { GlanceOrigin } from '@quarry/origin';
import { createReadiness, findGroupViolation, isOnHosts, isShelvedSnapshot, ShelvedReplicas } from '@quarry/pins';
import type { ChosenHost, RequestPins } from '@quarry/pins';
import type { Abortable, Lifecycle } from '@quarry/runtime';
import { textAs } from '@quarry/runtime/schema';
import type { RawImageBuilder } from '@quarry/seeder/raw-images';
import type { Watcher } from '@quarry/seeder/watch';
import { OTHER_STORE_RULE } from '@quarry/seeder';
import type { Member } from '@quarry/tracker';
import * as v from 'valibot';
import { findSlowHosts, findSnapshotForms } from '../cluster/cluster-findings.ts';
import type { ClusterReadiness } from '../common/unready-reasons.ts';
import { MAX_PINNED_FRACTION, type PinLimits } from '../config/pins-section.ts';
import { setReadiness } from '../metrics/readiness-metrics.ts';
import type { OperatorState } from '../operator/operator-state.ts';
import type { Cluster } from './open-cluster.ts';
import type { Base } from './base.ts';
import type { Disk } from './open-disk.ts';
import { openServedProjects } from './open-served-projects.ts';

interface ShelvedParts {
  readonly base: Base;
  readonly disk: Disk;
  readonly cluster: Cluster;
  readonly operator: Pick<OperatorState, 'isExpelled'>;
  readonly requestPins: RequestPins;
  readonly pinLimits: PinLimits;
  readonly glance: GlanceOrigin | undefined;
  readonly rawImageBuilder: Pick<RawImageBuilder, 'isBuilding'> | undefined;
}

/** An image that no seeder has signed yet has no `manifest`. */
interface PrefetchedImage extends Pick<ImageRecord, 'ref'>, Partial<Pick<ImageRecord, 'manifest'>> {
  readonly dedupScope: DedupScope | undefined;
}

export interface Shelved {
  /** Starts replication and readiness tracking. `watcher` provides the origin's image list. */
  start(watcher: Pick<Watcher, 'table' | 'lastPass' | 'backgroundReads'>): void;
  /** See `ShelvedReplicas.pinOffered`. */
  pinOffered(host: PeerId, key: ImageKey, options: Abortable): Promise<void>;
  /** See `ShelvedReplicas.noteDownload`. */
  noteDownload(host: PeerId, image: ImageRef): void;
  /** See `findGroupViolation`. Any host is allowed to store a public image. */
  readonly findObstacle: (image: PrefetchedImage, chosen: ChosenHost) => string | undefined;
  /** Returns the reason if no approved host is allowed to store the image unless the operator names it. */
  findObstacleForAll(image: PrefetchedImage): string | undefined;
  /** See `isOnHosts`. */
  readonly isOnHosts: (ref: ImageRef, options: Abortable) => Promise<boolean>;
  /** Resolves to undefined on a node, and until the first evaluation has finished. Never rejects. */
  readiness(): Promise<ClusterReadiness | undefined>;
}

const offerSchema = v.object({
  image: textAs<ImageRef>(),
  host: textAs<PeerId>(),
  shelvedOn: v.object({ host: v.string(), group: v.string() }),
  isPinned: v.boolean(),
});

const refusalSchema = v.object({
  image: textAs<ImageRef>(),
  reason: v.picklist(['already-read', 'seeder-refused']),
  detail: v.optional(v.string()),
});

/**
 * A dummy image key from which the secret for randomized placement is derived. No real image has this key, so the
 * secret is never given to a host.
 */
const PLACEMENT_SEED = { ref: imageRef('lottery'), imageBytes: 0, hash: undefined };

export async function connectShelved(parts: ShelvedParts, lifecycle: Lifecycle): Promise<Shelved> {
  const { base, disk, operator, cluster, glance } = parts;
  const { self } = disk;
  const { swarm, hostList, metrics } = cluster;
  const nodes = () => swarm.members().filter(({ role }) => role === 'node');
  const nodeIds = (): PeerId[] => nodes().map(({ peer }) => peer);
  const otherSeeders = (): PeerId[] => swarm.members().flatMap(({ role, peer }) => (role === 'seeder' ? peer : []));
  const logFailure = (error: unknown): void => base.logger.debug('cannot deliver a report to a seeder', { error });
  const report = (seeder: PeerId, name: string, content: object): void =>
    void swarm.requestReport(seeder, name, content, lifecycle).catch(logFailure);
  const placementSecret = glance && Buffer.from(await deriveImageSecret(disk.signer, PLACEMENT_SEED)).toString('hex');
  const served = glance && self.role === 'seeder' ? await openServedProjects(parts, lifecycle) : undefined;
  let findWatched: Watcher['table']['find'] | undefined;
  let replicas: ShelvedReplicas | undefined;
  let readiness: Shelved['readiness'] = async () => undefined;
  metrics.onScrape(async () => {
    if (findWatched) setReadiness(metrics, await readiness());
  });
  const findObstacle: Shelved['findObstacle'] = (record, chosen) => {
    if (record.dedupScope === publicScope) return undefined;
    if (self.role !== 'seeder') return 'only a seeder can request such a pin. Run the command on a seeder';
    const listed = findWatched?.(record.ref);
    // An image that is newer than this seeder's image list could be a shelved snapshot too.
    const servedGroups =
      !listed || isShelvedSnapshot(listed) ? served?.groupsFor(listed ?? { dedupScope: record.dedupScope }) : undefined;
    return findGroupViolation(chosen, { holders: replicas?.holdersOf(record) ?? [], servedGroups }, hostList);
  };
  return {
    start(watcher) {
      const { table: watched } = watcher;
      findWatched = (image) => watched.find(image);
      const facts = {
        ...cluster.fileDeps,
        // Skip snapshots without a hash: Nova's snapshots of Ceph-backed disks have none, and no host downloads them.
        snapshots: () =>
          watched
            .images()
            .filter((image) => isShelvedSnapshot(image) && image.hash !== undefined && image.rule !== OTHER_STORE_RULE),
        describe: findWatched,
        isMakingRawImage: (image: ImageRef) => parts.rawImageBuilder?.isBuilding(image) === true,
        recentMs: parts.pinLimits.recentMs,
      };
      readiness = createReadiness(
        {
          ...facts,
          holdings: swarm.holdings,
          nodes: nodeIds,
          seeders: () => [self.peer, ...otherSeeders()],
          listForms: () => findSnapshotForms(nodeIds().map((host) => cluster.problems.healthOf(host))),
          hasCompleteReplica: (image) => replicas?.hasCompleteReplica(image) === true,
          explain: (image) => replicas?.explain(image) ?? { reason: 'replication-off' },
          backgroundReads: watcher.backgroundReads,
          listedAtMs() {
            const lastPass = watcher.lastPass();
            return lastPass?.error === undefined ? lastPass?.atMs : undefined;
          },
        },
        lifecycle,
      );
      if (!served) return;
      replicas = new ShelvedReplicas({
        ...facts,
        hostList,
        served,
        requestPins: parts.requestPins,
        hosts: () => nodes().map((member) => replicaHostOf(member, hostList)),
        listedHosts: () =>
          hostList
            .all()
            .flatMap(({ role, state, peer }) =>
              role === 'node' && ['approved', 'waiting'].includes(state) ? peer : [],
            ),
        isExpelled: operator.isExpelled,
        noteShelvedOn: (image, shelvedOn) => watched.noteShelvedOn(image, shelvedOn),
        adopt: (key) => void swarm.askSeeder(self.peer, { kind: 'adopt', key }, lifecycle).catch(logFailure),
        isDeciding: () => swarm.tracker()?.peer === self.peer,
        reportOffer(offer) {
          const tracker = swarm.tracker();
          // Without a trusted tracker the report is skipped. The seeder responsible for placement then discovers the
          // pin the next time it lists that host's pins.
          if (tracker?.isTrusted) report(tracker.peer, 'offer', offer);
        },
        reportRefusal: (refusal) => otherSeeders().forEach((seeder) => report(seeder, 'refusal', refusal)),
        wantedReplicas: () => parts.pinLimits.shelvedReplicas,
        secretOf: (image) => `${placementSecret} ${image}`,
        pinnedFraction: MAX_PINNED_FRACTION,
      });
      cluster.memberReports.provide('offer', (offer) => {
        replicas?.noteOffer(v.parse(offerSchema, offer));
        return true;
      });
      cluster.memberReports.provide('refusal', (refusal) => {
        replicas?.noteRefusal(v.parse(refusalSchema, refusal));
        return true;
      });
      // Safe to serve to all members: the report lists only snapshots that the requesting host has reported or
      // uploaded.
      const reportMoves = (host: PeerId) => replicas && { ...replicas.movesFrom(host), ...replicas.hostStates() };
      cluster.memberReports.provide('moves', (_, { peer }) => reportMoves(peer), { isForAll: true });
      const running = replicas.run(lifecycle);
      lifecycle.onClose('shelved snapshot replication', () => running);
    },
    pinOffered: async (host, key, options) => await replicas?.pinOffered(host, key, options),
    noteDownload: (host, image) => replicas?.noteDownload(host, image),
    findObstacle,
    findObstacleForAll(image) {
      const approved = nodeIds().filter((host) => hostList.groupOf(host) !== undefined);
      const obstacles = approved.map((host) => findObstacle(image, { host, isNamed: false }));
      return obstacles.includes(undefined) ? undefined : obstacles[0];
    },
    isOnHosts: (ref, options) =>
      isOnHosts(
        { cache: disk.cache, catalog: disk.catalog, trust: cluster.trust, holdings: swarm.holdings, nodes: nodeIds },
        ref,
        options,
      ),
    async readiness() {
      const counted = await readiness();
      return counted && { ...counted, slowHosts: findSlowHosts(cluster.reportingHosts(), cluster.outages()) };
    },
  };
}

function replicaHostOf(member: Member, hostList: Cluster['hostList']) {
  // The tracker's client replaces a member's entry whenever the host joins, so the entry identifies the session.
  return { peer: member.peer, zone: member.zone, group: hostList.groupOf(member.peer), session: member };
}
