/** Turns the reports of a prefetch into the result on each host. */
import { counted, formatBytes } from '@quarry/runtime';
import type { HostResult } from '@quarry/summaries/orders';
import type { Names } from '../../cli/feature-cli.ts';
import type { PrefetchedNode, RemovalReport } from './api.ts';

/** The reason of an `unreachable` node that was not connected when the prefetch started. */
export const OFFLINE = 'the host is offline';
const RETRY = 'run the command again later';

export function restoredLine(image: string): string {
  return `Restored ${image}, which an operator had purged. To erase it again, run "quarry purge ${image} --cluster".`;
}

export function resultsOfPrefetch(nodes: readonly PrefetchedNode[], names: Names): HostResult[] {
  return Array.from(
    Map.groupBy(nodes, ({ peer }) => peer),
    ([peer, own]) => ({ peer, host: names.host(peer), ...resultOf(own, names) }),
  );
}

function resultOf(own: readonly PrefetchedNode[], names: Names): Pick<HostResult, 'state' | 'detail'> {
  const missed = own.filter(({ state }) => state !== 'complete' && state !== 'filling');
  if (missed.some(({ reason }) => reason === OFFLINE)) return { state: 'offline', detail: RETRY };
  if (missed.length > 0) {
    const reasons = Array.from(
      Map.groupBy(missed, ({ reason }) => reason || 'no response'),
      ([reason, same]) => `${imagesText(same, names)}: ${reason}`,
    );
    const hasRefused = missed.some(({ state }) => state === 'refused' || state === 'failed');
    return { state: hasRefused ? 'failed' : 'unconfirmed', detail: reasons.join('; ') };
  }
  if (own.some(({ state }) => state === 'filling')) return { state: 'started', detail: '' };
  const bytes = own.reduce((sum, { presentBytes }) => sum + presentBytes, 0);
  return { state: 'done', detail: `cached ${counted(own.length, 'image')} (${formatBytes(bytes)})` };
}

function imagesText([first, ...others]: readonly PrefetchedNode[], names: Names): string {
  const name = names.image(first?.image ?? '');
  return others.length === 0 ? name : `${name} and ${counted(others.length, 'other image')}`;
}

export function resultsOfRemoval({ confirmed, unconfirmed, offline }: RemovalReport, names: Names): HostResult[] {
  const resultsOf = (peers: readonly string[], state: HostResult['state'], detail: string): HostResult[] =>
    peers.map((peer) => ({ peer, host: names.host(peer), state, detail }));
  return [
    ...resultsOf(confirmed, 'done', ''),
    ...resultsOf(offline, 'offline', `may still hold its pins: ${RETRY}`),
    ...resultsOf(unconfirmed, 'unconfirmed', `did not respond, or does not trust this host: ${RETRY}`),
  ];
}
