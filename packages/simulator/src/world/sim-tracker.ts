import type { PeerId } from '@quarry/content';
import { createQuotaTable, createScheduler, quotaChannel, REPORT_MS, segmentChannel } from '@quarry/tracker/decisions';
import type { QuotaTable, QuotaUpdate, Scheduler, SegmentUpdate } from '@quarry/tracker/decisions';
import type { Host, Session, Tracker } from './world.ts';

/** The tracker delays its decisions by this long after an update, so that it can batch several updates. */
const DECIDE_AFTER_MS = 2;
/** After a failover, the new tracker waits at most this long for the other hosts to connect. */
const SETTLE_MS = 3000;
/** The tracker closes a session after this long without a message. */
const SILENCE_MS = 10_000;
/**
 * A host that has been silent for this long may be using another tracker, so it does not count toward this tracker's
 * share of the Glance read limit.
 */
const SHARING_MS = 3000;
/** The size of one entry in the member list. */
const MEMBER_BYTES = 180;

/** A tracker running in one process. It wraps the real scheduler and quota table in simulated sessions and timers. */
export class SimTracker implements Tracker {
  readonly host: Host;
  readonly sessions: Map<Host, Session> = new Map();
  readonly scheduler: Scheduler;
  readonly #quota: QuotaTable = createQuotaTable();
  #settlesAtMs = -Infinity;
  #decidesAtMs = Infinity;
  #isTicking = false;

  constructor(host: Host) {
    this.host = host;
    this.scheduler = host.world.defects.wrapScheduler?.(createScheduler()) ?? createScheduler();
  }

  get isSettling(): boolean {
    const { queue, hosts } = this.host.world;
    return queue.nowMs < this.#settlesAtMs && this.sessions.size < hosts.length;
  }

  /** Sends the member list to the host, and then calls `onReady`. */
  accept(session: Session, onReady: () => void): void {
    const { queue, wire, trace, counts } = this.host.world;
    const { endpoint } = this.host;
    if (this.sessions.size === 0 || session.host === this.host) this.#settlesAtMs = queue.nowMs + SETTLE_MS;
    if (session.host === this.host) {
      counts.takeovers += 1;
      trace?.mark(queue.nowMs, endpoint, 'decision', 'takes over');
    }
    for (const other of this.sessions.keys()) wire.charge(endpoint, other.endpoint, MEMBER_BYTES);
    this.join(session);
    wire.send(endpoint, session.host.endpoint, this.sessions.size * MEMBER_BYTES, onReady);
  }

  join(session: Session): void {
    const { peer, isSeeder, endpoint, world } = session.host;
    const { zones, hosts } = world.storm;
    const before = this.sessions.get(session.host);
    if (before) this.leave(before);
    this.sessions.set(session.host, session);
    const zone = zones.length > 1 ? (zones[hosts[endpoint]?.zone ?? -1]?.name ?? '') : '';
    // No link speed is passed, because most real hosts do not know theirs and the scheduler has to measure it.
    this.scheduler.join({ peer, zone, isSeeder }, world.queue.nowMs);
    this.#tick();
  }

  leave(session: Session): void {
    if (this.sessions.get(session.host) !== session) return;
    this.sessions.delete(session.host);
    this.scheduler.leave(session.host.peer, this.host.world.queue.nowMs);
    this.#quota.leave(session.host.peer, this.host.world.queue.nowMs);
    this.#decideIn(DECIDE_AFTER_MS);
  }

  updateSegments({ host }: Session, update: SegmentUpdate): void {
    this.scheduler.update(host.peer, update, host.world.queue.nowMs);
    this.#decideIn(DECIDE_AFTER_MS * host.world.wire.slowness(this.host.endpoint));
  }

  updateQuota({ host: { peer, isSeeder, world } }: Session, update: QuotaUpdate): void {
    this.#quota.update({ peer, role: isSeeder ? 'seeder' : 'node' }, update, world.queue.nowMs);
    this.#decideIn(DECIDE_AFTER_MS * world.wire.slowness(this.host.endpoint));
  }

  #tick(): void {
    if (this.#isTicking) return;
    this.#isTicking = true;
    this.host.after(REPORT_MS, () => {
      const { nowMs } = this.host.world.queue;
      this.#isTicking = false;
      for (const session of this.sessions.values()) if (nowMs - session.reachedAtMs > SILENCE_MS) this.leave(session);
      this.#decide();
      if (this.sessions.size > 0) this.#tick();
    });
  }

  #decideIn(ms: number): void {
    const atMs = this.host.world.queue.nowMs + ms;
    if (atMs >= this.#decidesAtMs) return;
    this.#decidesAtMs = atMs;
    this.host.after(ms, () => {
      if (this.#decidesAtMs !== atMs) return;
      this.#decidesAtMs = Infinity;
      this.#decide();
    });
  }

  #decide(): void {
    const { queue, limit, hosts } = this.host.world;
    const { isSettling, sessions } = this;
    const { nowMs } = queue;
    for (const [peer, notice] of this.scheduler.decide(nowMs, { isSettling }))
      this.#notify(peer, segmentChannel.notice.encode(notice).length, (host) => host.fetcher.onNotice(notice));
    if (Math.min(limit.bytesPerSecond, limit.reads) === Infinity) return;
    const heard = sessions
      .values()
      .reduce((sum, { reachedAtMs }) => sum + Number(nowMs - reachedAtMs <= SHARING_MS), 0);
    const share = heard / hosts.length;
    const { notices, wakeAtMs } = this.#quota.decide({ nowMs, limit, share, connectedHosts: sessions.size });
    for (const [peer, notice] of notices)
      this.#notify(peer, quotaChannel.notice.encode(notice).length, (host) => host.quota.onNotice(notice));
    if (wakeAtMs !== undefined) this.#decideIn(Math.max(1, wakeAtMs - nowMs));
  }

  #notify(peer: PeerId, bytes: number, handle: (host: Host) => void): void {
    const { world, endpoint } = this.host;
    const host = world.hostOf(peer);
    const session = this.sessions.get(host);
    if (!session) return;
    world.wire.send(endpoint, host.endpoint, bytes, () => {
      if (host.client.session === session) handle(host);
    });
  }
}
