/** Records this host's snapshot events, and serves the history of an instance. */
import type { ImageRef, PeerId } from '@quarry/content';
import { errorCode, type Abortable, type Lifecycle } from '@quarry/runtime';
import type { InstanceHistory } from '@quarry/summaries';
import * as v from 'valibot';
import { requestFromEach } from '../../common/timeouts.ts';
import { summarizeReasons } from '../../common/unready-reasons.ts';
import type { Node } from '../../node/node.ts';
import { findHistory, type EventOnHost } from './find-history.ts';
import { parseRemoteEvents } from './remote-downloads.ts';
import { eventQuery, searchEvents, type EventQuery } from './search-events.ts';
import { openSnapshotLog } from './snapshot-log.ts';

/** Without `peer`, a seeder queries every host, and a node only itself. */
type FindHistory = (
  what: string,
  options: Abortable & { readonly peer: PeerId | undefined },
) => Promise<InstanceHistory>;

export async function openHistory(node: Node, lifecycle: Lifecycle): Promise<FindHistory> {
  const { base, disk, cluster, images } = node;
  const { clock } = base;
  const { self } = disk;
  const { downloads, swarm } = cluster;
  const nameOf = (image: string): string | undefined => {
    const { name } = images.labels.of(image as ImageRef);
    return name === image ? undefined : name;
  };
  const log = await openSnapshotLog(
    { ...base, directory: base.config.node.dataDirectory, downloads, nameOf },
    lifecycle,
  );
  node.onUpload(log.noteUpload);
  images.pins.onSettled(log.notePin);
  const place = { node: self.peer, zone: self.zone };
  const searchHere = (query: EventQuery) =>
    searchEvents({ events: log.events(), running: downloads.running(), place, wallMs: clock.wallMs() }, query);
  cluster.memberReports.provide('snapshot-events', (query) => searchHere(v.parse(eventQuery, query)));

  return async (what, { peer, signal }) => {
    const asksAll = peer === undefined && self.role === 'seeder';
    const peers = asksAll ? [self.peer, ...swarm.members().map((member) => member.peer)] : [peer ?? self.peer];
    const absent = asksAll
      ? cluster.hostList.all().filter((host) => host.state !== 'removed' && !peers.includes(host.peer))
      : [];
    const missed = new Map(absent.map((host) => [host.peer, host.state === 'banned' ? 'banned' : 'offline']));
    const search = async (query: EventQuery): Promise<readonly EventOnHost[]> => {
      const events: EventOnHost[] = [];
      const ask = async (host: PeerId, options: Abortable): Promise<void> => {
        const found =
          host === self.peer
            ? searchHere(query)
            : parseRemoteEvents(await swarm.requestReport(host, 'snapshot-events', query, options));
        events.push(...found.map((event) => ({ ...event, node: host })));
      };
      const responsive = peers.filter((host) => !missed.has(host));
      await requestFromEach(responsive, { clock, signal }, ask, (host, error) => missed.set(host, reasonOf(error)));
      return events;
    };
    const hostNames = cluster.hostNames();
    const hostOf = (host: string): string => hostNames.get(host) || host;
    const shelved = (await images.shelved.readiness())?.forecasts ?? [];
    const sources = {
      search,
      unreachable: () => Array.from(missed, ([host, reason]) => ({ node: host, host: hostOf(host), reason })),
      shelved,
      explainUnready: (image: string) =>
        summarizeReasons(shelved.filter((snapshot) => snapshot.image === image))
          .map(({ message, fix }) => `${message} ${fix}`)
          .join(' '),
      hostNames,
      onlyHost: asksAll ? undefined : hostOf(peer ?? self.peer),
      wallMs: clock.wallMs(),
    };
    return await findHistory(sources, what);
  };
}

function reasonOf(error: unknown): string {
  return errorCode(error) === 'SWARM_REFUSED' ? 'refused' : 'no response';
}
