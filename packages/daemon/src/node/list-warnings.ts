import { ISOLATED_TOPIC } from '../common/warnings.ts';
import type { Warning } from '../common/warnings.ts';
import type { Core } from './node.ts';

/** Returns the daemon's warnings, including those that follow from the state of its connections. */
export function listWarnings({ base, cluster, images }: Pick<Core, 'base' | 'cluster' | 'images'>): Warning[] {
  const { network, swarm } = cluster;
  const incompatible = network.incompatible().map(({ peer, protocol }) => {
    const name = cluster.hostNames().get(peer) || network.hostOf(peer) || peer;
    const message = `${name} runs an incompatible version of Quarry that does not support ${protocol}. Upgrade the host with the older version`;
    return { topic: 'incompatible', message };
  });
  const reason = images.isolationReason();
  const isolated =
    reason === undefined || swarm.members().length > 0 ? [] : [{ topic: ISOLATED_TOPIC, message: reason }];
  return [...base.warnings.all, ...incompatible, ...isolated];
}
