import type { Client, Host, Session } from './world.ts';

/** A host considers its tracker lost after this long without a message. */
const SILENCE_MS = 3000;
/**
 * Maximum time for a host to find the next tracker. A connected host also checks for a better tracker at this interval.
 */
const SEARCH_MS = 1000;
/** Messages sent within this interval are batched. */
const MIN_GAP_MS = 5;
/** Cost of the libp2p handshakes. */
const DIAL_HOPS = 10;
const DIAL_BYTES = 3000;

/**
 * A process's connection to its tracker, which is the first reachable seeder or, failing that, the first reachable
 * node.
 */
export class SimClient implements Client {
  session: Session | undefined;
  readonly #host: Host;
  #searchesAtMs = 0;
  #flushedAtMs = -Infinity;
  #outbox: { bytes: number; readonly parts: ((session: Session) => void)[] } | undefined;

  constructor(host: Host) {
    this.#host = host;
  }

  /** Sends an update, which `handle` applies on the tracker. The update is dropped if the host has no tracker. */
  send(bytes: number, handle: (session: Session) => void): void {
    const { session } = this;
    if (!session) return;
    const outbox = this.#outbox ?? this.#openOutbox(session);
    outbox.bytes += bytes;
    outbox.parts.push(handle);
  }

  /** Connects instantly, to model a connection that was established before the simulation starts. */
  connectImmediately(): void {
    const session = this.#sessionWith(this.#best());
    session.tracker.join(session);
    this.#use(session);
  }

  /** Models heartbeats and tracker election. Call this several times per second. */
  check(): void {
    const host = this.#host;
    const { queue, wire, random } = host.world;
    const { session } = this;
    if (wire.isStalled(host.endpoint)) return;
    if (session && wire.isBlocked(host.endpoint, session.tracker.host.endpoint)) {
      if (queue.nowMs - session.reachedAtMs >= SILENCE_MS) this.lose();
      return;
    }
    if (session && session.tracker.sessions.get(host) !== session) return this.lose();
    if (session) session.reachedAtMs = queue.nowMs;
    if (queue.nowMs < this.#searchesAtMs) return;
    this.#searchesAtMs = queue.nowMs + SEARCH_MS * (0.75 + 0.25 * random.next());
    const best = this.#best();
    if (best !== session?.tracker.host) this.#dial(best);
  }

  /** Handles the loss of the connection, and schedules the search for a new tracker. */
  lose(): void {
    const { queue, random } = this.#host.world;
    this.#close();
    this.#searchesAtMs = queue.nowMs + SEARCH_MS * (0.5 + 0.5 * random.next());
  }

  #openOutbox(session: Session): { bytes: number; readonly parts: ((session: Session) => void)[] } {
    const { world, endpoint } = this.#host;
    const outbox = { bytes: 0, parts: [] as ((session: Session) => void)[] };
    this.#outbox = outbox;
    this.#host.after(Math.max(0, this.#flushedAtMs + MIN_GAP_MS - world.queue.nowMs), () => {
      if (this.#outbox !== outbox) return;
      this.#outbox = undefined;
      this.#flushedAtMs = world.queue.nowMs;
      const { tracker } = session;
      world.wire.send(endpoint, tracker.host.endpoint, outbox.bytes, () => {
        if (tracker.sessions.get(this.#host) === session) for (const handle of outbox.parts) handle(session);
      });
    });
    return outbox;
  }

  #close(): void {
    const { session } = this;
    const { world, endpoint } = this.#host;
    this.session = undefined;
    this.#outbox = undefined;
    this.#host.quota.onDisconnect();
    if (session) world.wire.send(endpoint, session.tracker.host.endpoint, 0, () => session.tracker.leave(session));
  }

  #best(): Host {
    const { candidates, wire } = this.#host.world;
    return candidates.find((one) => one.isAlive && !wire.isBlocked(one.endpoint, this.#host.endpoint)) ?? this.#host;
  }

  #sessionWith(to: Host): Session {
    return { host: this.#host, tracker: to.tracker(), reachedAtMs: this.#host.world.queue.nowMs };
  }

  #use(session: Session): void {
    this.#close();
    this.session = session;
    this.#host.fetcher.onConnect();
    this.#host.quota.onConnect();
  }

  /** Connects to a new tracker. The host keeps using its old tracker until the new one has sent the member list. */
  #dial(to: Host): void {
    const host = this.#host;
    const { wire, queue } = host.world;
    const dialMs = DIAL_HOPS * wire.hopMs(to.endpoint);
    const searchesAtMs = queue.nowMs + 2 * dialMs + SILENCE_MS;
    const isCurrent = (): boolean => host.client === this && host.isAlive && this.#searchesAtMs === searchesAtMs;
    this.#searchesAtMs = searchesAtMs;
    host.after(dialMs, () => {
      wire.charge(to.endpoint, host.endpoint, DIAL_BYTES);
      wire.send(host.endpoint, to.endpoint, DIAL_BYTES, () => {
        if (!isCurrent() || !to.isAlive) return;
        const session = this.#sessionWith(to);
        session.tracker.accept(session, () => {
          if (!isCurrent()) return session.tracker.leave(session);
          this.#searchesAtMs = queue.nowMs + SEARCH_MS;
          this.#use(session);
        });
      });
    });
  }
}
