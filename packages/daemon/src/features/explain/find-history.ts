/** Assembles an instance's history from the events of several hosts and the seeder's list of shelved snapshots. */
import { explanationWithHosts, withHostNames } from '@quarry/download/history';
import { counted, isSameName } from '@quarry/runtime';
import type {
  InstanceHistory,
  ShelvedSnapshot,
  SnapshotEvent,
  SnapshotHistory,
  UnreachableHost,
} from '@quarry/summaries';
import { DaemonError } from '../../common/daemon-error.ts';
import { digestOf, type EventQuery, type HostEvent } from './search-events.ts';
import type { SnapshotIds } from './snapshot-log.ts';

export type EventOnHost = HostEvent & Pick<SnapshotEvent, 'node'>;

export interface HistorySources {
  /** Queries the hosts that have responded so far. */
  readonly search: (query: EventQuery) => Promise<readonly EventOnHost[]>;
  readonly unreachable: () => readonly UnreachableHost[];
  /** The snapshots that are still in Glance. Empty on a node. */
  readonly shelved: readonly ShelvedSnapshot[];
  /** Returns sentences that say why a snapshot is not ready, and how to fix that. */
  readonly explainUnready: (image: string) => string;
  readonly hostNames: ReadonlyMap<string, string>;
  /** The one host that is queried. Undefined if all are. */
  readonly onlyHost: string | undefined;
  readonly wallMs: number;
}

type Candidate = SnapshotIds & { readonly beganAtMs: number };

/** A shorter prefix is more likely to be the name of an ordinary image. */
const ID_PREFIX = /^[0-9a-f][0-9a-f-]{5,34}$/i;
const MAX_SNAPSHOTS = 10;
const MAX_NAMED_HOSTS = 20;

/**
 * `what` is an instance's UUID, a Nova request ID, or a snapshot's ID or name. A UUID can be abbreviated.
 * @throws DaemonError DAEMON_IMAGE_AMBIGUOUS if it matches more than one instance
 */
export async function findHistory(sources: HistorySources, what: string): Promise<InstanceHistory> {
  const { search, shelved, wallMs } = sources;
  const prefixLength = ID_PREFIX.test(what) ? what.length : undefined;
  const listed = shelved.map((snapshot) => ({ ...snapshot, beganAtMs: wallMs - snapshot.ageMs }));
  const found = await search({ digests: [what, `req-${what}`].map(digestOf), prefixLength, isDetailed: false });
  const matches = matchSnapshots(what, [...found, ...listed]).toSorted((a, b) => a.beganAtMs - b.beganAtMs);
  refuseAmbiguous(what, matches, [...found, ...listed]);

  // Hosts with a replica know only the snapshot's ID, so they need a second query.
  const allImages = [...new Set(matches.map(({ image }) => image))];
  const images = allImages.slice(-MAX_SNAPSHOTS);
  const events = images.length === 0 ? [] : await search({ digests: images.map(digestOf), isDetailed: true });
  const known = [...events, ...matches, ...listed].filter(({ image }) => images.includes(image));
  const snapshots = images.map((image) => describeSnapshot(sources, idsOf(image, known), events));
  const unreachable = sources.unreachable();
  const omitted = allImages.length - images.length;
  return {
    instance: known.find(({ instance }) => instance)?.instance ?? null,
    project: snapshots.findLast(({ project }) => project)?.project ?? null,
    snapshots,
    unreachable,
    notes: [
      ...(omitted > 0
        ? [`Not shown: ${counted(omitted, 'earlier snapshot')}. To see one, specify its request ID.`]
        : []),
      ...(unreachable.length > 0 ? [unreachableText(unreachable)] : []),
      ...(sources.onlyHost === undefined
        ? []
        : [`Only ${sources.onlyHost} was asked. A seeder asks every host, unless you specify one.`]),
    ],
  };
}

/** Matches by ID, then by name, and finally by the start of an ID. */
function matchSnapshots(what: string, candidates: readonly Candidate[]): readonly Candidate[] {
  const id = what.toLowerCase();
  const tests: readonly ((candidate: Candidate) => boolean)[] = [
    ({ image, instance, requestId }) => [image, instance, requestId].some((one) => one?.toLowerCase() === id),
    ({ requestId }) => requestId?.toLowerCase() === `req-${id}`,
    ({ name }) => name !== undefined && isSameName(name, what),
    ({ image, instance }) => ID_PREFIX.test(id) && [image, instance].some((one) => one?.toLowerCase().startsWith(id)),
  ];
  return tests.map((test) => candidates.filter(test)).find((matches) => matches.length > 0) ?? [];
}

function idsOf(image: string, known: readonly SnapshotIds[]): SnapshotIds {
  const ofImage = known.filter((one) => one.image === image);
  const find = (field: keyof SnapshotIds): string | undefined => ofImage.find((one) => one[field])?.[field];
  return { image, name: find('name'), instance: find('instance'), project: find('project') };
}

/** The successive snapshots of one instance have the same name, which is not ambiguous. */
function refuseAmbiguous(what: string, matches: readonly Candidate[], known: readonly SnapshotIds[]): void {
  const byImage = Map.groupBy(known, ({ image }) => image);
  const all = matches.map(({ image }) => idsOf(image, byImage.get(image) ?? []));
  const latest = [...new Map(all.map((ids) => [ids.instance?.toLowerCase() ?? ids.image, ids])).values()];
  if (latest.length < 2) return;
  const lines = latest.map(
    ({ image, name = '', instance = 'unknown', project = 'unknown' }) =>
      `instance ${instance}  project ${project}  snapshot ${image}  ${name}`,
  );
  throw new DaemonError(
    'DAEMON_IMAGE_AMBIGUOUS',
    `the snapshots of ${latest.length} instances match ${JSON.stringify(what)}. Specify one by its instance or snapshot ID`,
    { details: { images: latest, lines } },
  );
}

function describeSnapshot(sources: HistorySources, ids: SnapshotIds, all: readonly EventOnHost[]): SnapshotHistory {
  const { hostNames } = sources;
  const events = all
    .filter(({ image }) => image === ids.image)
    .toSorted((a, b) => a.beganAtMs - b.beganAtMs)
    .map(
      ({ kind, result, node, beganAtMs, durationMs, requestId, text, download }): SnapshotEvent => ({
        kind,
        result,
        node,
        host: hostNames.get(node) || node,
        beganAtMs,
        durationMs,
        requestId,
        text: withHostNames(text, hostNames),
        download: download && explanationWithHosts({ ...download, node, imageName: ids.name }, hostNames),
      }),
    );
  const { image, name = null, project = null } = ids;
  return { image, name, project, events, notes: notesOf(sources, image, events) };
}

function notesOf(
  { shelved, explainUnready, onlyHost }: HistorySources,
  image: string,
  events: readonly SnapshotEvent[],
): string[] {
  const unshelves = events.filter(({ kind }) => kind === 'unshelve');
  const notes = unshelves.flatMap(({ download }) => download?.words.filter((line) => line.startsWith('Fix: ')) ?? []);
  if (onlyHost !== undefined) return [...new Set(notes)];
  const listed = shelved.find((snapshot) => snapshot.image === image);
  const shelve = events.findLast(({ kind }) => kind === 'shelve');
  if (!shelve)
    notes.push(
      "No host that responded recorded the shelve. Quarry records only uploads that pass through a running node's gateway.",
    );
  if (listed && !unshelves.some(({ result }) => result === 'ok' || result === 'slow'))
    notes.push(
      listed.unready
        ? `The snapshot is not ready (${listed.unready.reason}). ${explainUnready(image)}`
        : 'The snapshot is ready for a fast unshelve.',
    );
  if (!listed && unshelves.length === 0 && shelve?.result !== 'failed')
    notes.push(
      'No host that responded recorded an unshelve, and this seeder does not list the snapshot. If the instance was unshelved, its node was down, Nova bypassed the gateway, or Nova needed no download.',
    );
  return [...new Set(notes)];
}

function unreachableText(hosts: readonly UnreachableHost[]): string {
  const named = hosts.slice(0, MAX_NAMED_HOSTS).map(({ host, reason }) => `${host} (${reason})`);
  const more = hosts.length > named.length ? ` and ${hosts.length - named.length} more, which --json lists` : '';
  return `Events may be missing, because ${counted(hosts.length, 'host')} could not be asked: ${named.join(', ')}${more}.`;
}
