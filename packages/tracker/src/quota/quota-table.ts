/** Allocates byte quota to hosts and slots to reads. It performs no I/O and has no timers. */
import type { PeerId } from '@quarry/content';
import type { Session } from '../service.ts';
import type { QuotaNotice, QuotaUpdate } from './quota-messages.ts';
import type { QuotaState } from './quota-state.ts';
import { createReadSlots } from './read-slots.ts';

export interface QuotaTable {
  update(host: Pick<Session, 'peer' | 'role'>, update: QuotaUpdate, nowMs: number): void;
  leave(peer: PeerId, nowMs: number): void;
  /** Call this after updates, every 250 ms, and at `wakeAtMs`. */
  decide(state: QuotaState): { readonly notices: Map<PeerId, QuotaNotice>; readonly wakeAtMs: number | undefined };
  /** The number of hosts that are waiting for quota or have reads, and the number of slots in use. */
  counts(): { readonly hosts: number; readonly reads: number };
}

/** The token bucket accumulates at most this much time's worth of unused quota. */
const BURST_MS = 100;
/**
 * Size of one grant, in milliseconds at the full rate. Grants are smaller if serving every host once would take longer
 * than `ROUND_MS`.
 */
const GRANT_MS = 50;
const ROUND_MS = 1000;
/** Small grants are issued in batches to save CPU time. */
const MIN_WAIT_MS = 20;
const MAX_GRANT_BYTES = 16 * 2 ** 20;
const MAX_WANTED_BYTES = 2 ** 30;

interface Host {
  readonly peer: PeerId;
  /** The peer ID, or `SEEDERS`. Each group is scheduled as a single flow in the fair queue. */
  readonly group: string;
  grantedBytes: number;
  wantedBytes: number;
  hasReads: boolean;
}

const SEEDERS = '';
/**
 * Minimum fair-queueing weight of the seeders as a group. Seeders serve all hosts, so a single node (weight 1) can take
 * at most a quarter of the limit away from them.
 */
const MIN_SEEDER_WEIGHT = 3;

/** Shares the bytes of a token bucket using start-time fair queueing (Goyal et al., SIGCOMM 1996). */
export function createQuotaTable(): QuotaTable {
  const hosts = new Map<PeerId, Host>();
  const waiting = new Set<Host>();
  /**
   * The virtual start time of each group's next grant. Entries outlive sessions, so a host gains nothing by
   * reconnecting.
   */
  const turns = new Map<string, number>();
  const slots = createReadSlots();
  /** The hosts that are due a notice, and their newly granted bytes. */
  const due = new Map<PeerId, number>();
  let virtualTime = 0;
  let bucket: { bytes: number; atMs: number } | undefined;
  const turnOf = (host: Host): number => Math.max(virtualTime, turns.get(host.group) ?? 0);

  const grantBytes = (nowMs: number, bytesPerMs: number): number | undefined => {
    const addedBytes = bytesPerMs === Infinity ? Infinity : (nowMs - (bucket?.atMs ?? nowMs)) * bytesPerMs;
    bucket = { bytes: Math.min((bucket?.bytes ?? 0) + addedBytes, Math.max(2, BURST_MS * bytesPerMs)), atMs: nowMs };
    const readers = new Set([...waiting].map((host) => host.group).filter((group) => group !== SEEDERS)).size;
    const grantMs = Math.min(GRANT_MS, ROUND_MS / Math.max(1, readers));
    const maxBytes = bytesPerMs === Infinity ? Infinity : Math.min(MAX_GRANT_BYTES, Math.ceil(grantMs * bytesPerMs));
    while (waiting.size > 0) {
      const host =
        waiting.values().find((other) => turnOf(other) === virtualTime) ??
        waiting.values().reduce((best, other) => (turnOf(other) < turnOf(best) ? other : best));
      const bytes = Math.min(host.wantedBytes, maxBytes);
      if (bytes > bucket.bytes) return nowMs + Math.max(MIN_WAIT_MS, (bytes - bucket.bytes) / bytesPerMs);
      bucket.bytes -= bytes;
      virtualTime = turnOf(host);
      const weight = host.group === SEEDERS ? Math.max(MIN_SEEDER_WEIGHT, readers) : 1;
      turns.set(host.group, virtualTime + bytes / weight);
      host.grantedBytes += bytes;
      host.wantedBytes -= bytes;
      due.set(host.peer, (due.get(host.peer) ?? 0) + bytes);
      waiting.delete(host);
      if (host.wantedBytes > 0) waiting.add(host);
    }
    turns.clear();
    return undefined;
  };

  return {
    update({ peer, role }, { totalBytes, reads }, nowMs) {
      const group = role === 'seeder' ? SEEDERS : peer;
      const host = hosts.get(peer) ?? { peer, group, grantedBytes: 0, wantedBytes: 0, hasReads: false };
      hosts.set(peer, host);
      host.wantedBytes = Math.min(MAX_WANTED_BYTES, totalBytes - host.grantedBytes);
      host.hasReads = reads.length > 0;
      if (host.wantedBytes > 0) waiting.add(host);
      else waiting.delete(host);
      if (slots.update(peer, reads, nowMs)) due.set(peer, 0);
    },
    leave(peer, nowMs) {
      waiting.delete(hosts.get(peer) as Host);
      hosts.delete(peer);
      due.delete(peer);
      slots.leave(peer, nowMs);
    },
    decide(state) {
      const { limit } = state;
      const isComplete = state.share >= 1 && hosts.size >= state.connectedHosts;
      for (const peer of slots.decide(state, isComplete)) due.set(peer, 0);
      const wakeAtMs = grantBytes(state.nowMs, (limit.bytesPerSecond * Math.max(1e-9, state.share)) / 1000);
      if (turns.size > 2 * hosts.size + 16) for (const [group, at] of turns) if (at <= virtualTime) turns.delete(group);
      const notices = new Map([...due].map(([peer, bytes]) => [peer, { bytes, slots: slots.of(peer) }]));
      due.clear();
      return { notices, wakeAtMs };
    },
    counts: () => ({
      hosts: [...hosts.values()].filter((host) => host.hasReads || host.wantedBytes > 0).length,
      reads: slots.size(),
    }),
  };
}
