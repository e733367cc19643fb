/**
 * The changed data of a snapshot is on one node, and one host needs it. Any host can relay the base image, but only
 * that node can send these segments. So they come first. Otherwise a mass unshelve would end with a few busy uplinks.
 */
import { STREAMS, isFree, trusts } from './model.ts';
import type { Choice, Host, Need, Stream } from './model.ts';

/** One stream stays for the other segments, in the order of the host. */
const MAX_SOLE_STREAMS = STREAMS - 1;

/** The next such segment of the free node from which the host needs the most bytes. */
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

/** Relays take each slot as soon as it is free. So a node sends one such segment also above its slots. */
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
