/**
 * A snapshot's changed blocks are typically on one node and needed by one host. Any host can relay the base image, but
 * only that node can send these segments, so they are scheduled first. Otherwise the end of a mass unshelve would be
 * bottlenecked on a few busy uplinks.
 */
import { STREAMS, isFree, trusts } from './model.ts';
import type { Choice, Host, Need, Stream } from './model.ts';

/** One stream is reserved for the other segments, which are fetched in the order that the host requested. */
const MAX_SOLE_STREAMS = STREAMS - 1;

/** Picks the next segment that only one node has, preferring the free node from which the host needs the most bytes. */
export function fromSoleHolder(host: Host): Choice | undefined {
  if (countSole(host.receiving) >= MAX_SOLE_STREAMS) return undefined;
  const work = new Map<Host, { readonly need: Need; readonly source: Host; bytes: number }>();
  for (const need of host.queue) {
    const source = soleHolderOf(need);
    if (source === undefined || !hasSpace(source)) continue;
    const entry = work.get(source) ?? { need, source, bytes: 0 };
    entry.bytes += need.bytes * need.share;
    work.set(source, entry);
  }
  return [...work.values()].sort((a, b) => b.bytes - a.bytes)[0];
}

/**
 * A node can exceed its upload slots by one sole-holder segment, because relay streams would otherwise claim each slot
 * as soon as it frees up.
 */
function hasSpace(source: Host): boolean {
  return isFree(source) || (source.usedSlots === source.slots && countSole(source.sending) === 0);
}

function countSole(streams: Set<Stream>): number {
  const isSole = ({ need, source }: Stream): boolean => source?.isRoot === false && !need.segment.isShared;
  return [...streams].filter((stream) => isSole(stream) && !stream.isUrgent).length;
}

function soleHolderOf(need: Need): Host | undefined {
  const { all, isShared } = need.segment;
  if (isShared || all.sources.size !== 1) return undefined;
  return all.sources.values().find((source) => trusts(need, source));
}
