/**
 * The daemon side of `quarry limits`, `pause`, `drain` and `ban`. With `--node`, a seeder forwards the call to another
 * host.
 */
import type { PeerId } from '@quarry/content';
import { parsePeerId } from '@quarry/network';
import { isSameName } from '@quarry/runtime';
import { findMember, isSameHostName, rankOfHost } from '../../cluster/member-names.ts';
import type { Node } from '../../node/node.ts';
import { resultsOfSetting } from '../../operator/host-results.ts';
import { forwarding } from '../../operator/member-routes.ts';
import { findSoleImages, readDrainProgress, type DrainDeps } from './drain-progress.ts';
import { createLiveControl } from './live-control.ts';
import { liveRoutes } from './live-routes.ts';

type Purpose = 'ban' | 'unban';

export function connectOperator(node: Node): void {
  const { base, disk, operator, cluster, images, lazyFiles } = node;
  const { clock, logger } = base;
  const { self } = disk;
  const { swarm, hostNames } = cluster;
  const isSeeder = cluster.trustsPeer(self.peer);
  const live = createLiveControl({ ...operator, self: self.peer, isSeeder, swarm, logger });
  const findPeer = (host: string, purpose?: Purpose): PeerId => findHost(node, host, purpose);
  const drainDeps: DrainDeps = {
    ...cluster.fileDeps,
    self,
    signer: disk.signer,
    hostNames,
    labels: images.labels,
    pins: images.pins,
    lazyFiles,
  };
  const routes = liveRoutes({
    ...operator,
    live,
    swarm,
    previewDrain: (options) => findSoleImages(drainDeps, options),
    drain: (options) => readDrainProgress(drainDeps, options),
    findPeer,
    resultsOf: (report) => resultsOfSetting({ self: self.peer, swarm, hostNames, hostList: cluster.hostList }, report),
    isSeeder,
    logger,
  });
  node.addRoutes(routes.map((route) => forwarding(route, { self: self.peer, findPeer, swarm, hostNames, clock })));
  swarm.setPaused(operator.state.value.isPaused);
  if (operator.settings.seederBudget) swarm.setSignedLimit(operator.settings.seederBudget);
  swarm.handle({ onSetting: (setting) => live.follow(setting), onPurges: (purges) => live.followPurges(purges) });
}

/** Resolves a host specified by an operator to its peer ID, including offline and banned hosts. */
export function findHost({ disk, operator, cluster }: Node, host: string, purpose: Purpose | undefined): PeerId {
  const { self } = disk;
  const { swarm } = cluster;
  const members = [{ ...self, addresses: cluster.network.addresses() }, ...swarm.members()];
  // Banned hosts are no longer members, so they are added separately.
  const names = cluster.hostNames();
  const banned = operator.banned.all.map(({ peer, host: name = '' }) => ({
    peer: parsePeerId(peer),
    name: names.get(peer) ?? name,
  }));
  const listed = cluster.hostList.all().filter((one) => one.state !== 'removed');
  const others = [...listed, ...banned].map(({ peer, name }) => ({ peer, host: name, zone: '', addresses: [] }));
  const rankOf = (peer: PeerId): number => {
    if (purpose === 'unban') return Number(!operator.banned.has(peer));
    // After a reinstallation, a ban could target either the old or the new certificate. Rank them equally, so that the
    // operator has to specify the peer ID.
    if (purpose === 'ban') return Number(operator.banned.has(peer));
    return rankOfHost(cluster.hostList.find(peer) ?? { isConnected: false, state: 'banned' });
  };
  const known = new Map([...others, ...swarm.absentMembers(), ...members].map((one) => [one.peer, one]));
  const candidates = Array.from(known.values(), (one) => ({ ...one, rank: rankOf(one.peer) }));
  // Banning a removed host by its full name must not silently ban a current host that has the short name.
  const mayBanNamesake = purpose === 'ban' && listed.some(({ name }) => isSameHostName(name, host));
  const removed = cluster.hostList
    .all()
    .filter(
      ({ peer, state, name }) => mayBanNamesake && state === 'removed' && !known.has(peer) && isSameName(name, host),
    )
    .map(({ peer, name }) => ({
      peer,
      host: name,
      addresses: [],
      rank: Infinity,
      isRemoved: true,
      description: 'removed',
    }));
  return findMember(host, [...candidates, ...removed]);
}
