/** The tracker server. It maintains a session with each host, distributes the member list, and runs the services. */
import type { PeerId } from '@quarry/content';
import type { MessageStream } from '@quarry/network';
import { isBadMessage } from '@quarry/network/messages';
import type { CertifiedFacts } from '@quarry/network/messages';
import type { Clock, Logger, Random } from '@quarry/runtime';
import { createCredit } from '../credit.ts';
import type { Member } from '../members/member.ts';
import { MAX_MEMBERS, shareOf } from '../members/roster.ts';
import { createOutbox } from '../outbox.ts';
import type { Outbox } from '../outbox.ts';
import type { Channel, Session, Tracker, TrackerContext, TrackerService } from '../service.ts';
import { batchMessage, memberChannel, TICK_MS } from '../stream-messages.ts';
import type { Hello, MemberNotice, Part } from '../stream-messages.ts';

/** Updates that arrive within this window are handled in one scheduling round. */
const DECIDE_AFTER_MS = 2;
/**
 * How long a new tracker waits for hosts to connect. They notice the loss of a tracker within a second of each other.
 */
const SETTLE_MS = 3000;
/** A session is closed after ten seconds without a message. */
const SILENT_TICKS = 40;
/**
 * A host that has been silent for three seconds may already use another tracker, so it no longer counts toward
 * `TrackerContext.share`.
 */
const SHARING_TICKS = 12;
/** Credit charged for a `Hello`, in bytes. Broadcasting the change to all hosts is charged in addition. */
const HELLO_COST = 2 ** 18;
/**
 * Above this many hosts, non-urgent notices wait for the next heartbeat. Otherwise a burst of joins would saturate a
 * CPU core.
 */
const MAX_HOSTS_PER_TICK = 250;

export interface TrackerServerDeps {
  readonly self: PeerId;
  readonly roster: ReadonlyMap<PeerId, Member>;
  readonly clock: Clock;
  readonly random: Random;
  readonly logger: Logger;
}

export interface TrackerServer extends Tracker {
  readonly sessions: ReadonlyMap<PeerId, Session>;
  /** Starts a session, replacing any earlier session with the same peer. */
  accept(peer: PeerId, certificate: CertifiedFacts, stream: MessageStream): void;
  close(): void;
}

interface Link {
  readonly peer: PeerId;
  readonly certificate: CertifiedFacts;
  readonly stream: MessageStream;
  readonly outbox: Outbox;
  /** The notice announcing that this host has joined. Undefined until its `Hello` arrives. */
  joined: Part | undefined;
  /** How many entries of `#changes` have been sent to this host. */
  changesSent: number;
  silentTicks: number;
}

interface Registered extends Omit<TrackerService<never>, 'update'> {
  receive(session: Session, body: Uint8Array): void;
}

export class Server implements TrackerServer {
  readonly sessions: Map<PeerId, Session> = new Map();
  readonly #deps: TrackerServerDeps;
  readonly #links = new Map<PeerId, Link>();
  readonly #services = new Map<number, Registered>();
  readonly #credit;
  readonly #unflushed = new Set<Link>();
  /**
   * Broadcasts and membership changes since the last tick. They are sent before other notices, which may refer to a new
   * member.
   */
  #changes: Part[] = [];
  /** The nodes whose updates the next scheduling round handles. They are charged for its processing time. */
  readonly #undecided = new Set<PeerId>();
  /** The node whose message is being processed. It is charged for everything that the tracker sends in the meantime. */
  #chargedPeer: PeerId | undefined;
  #share: number | undefined;
  #settledAtMs = 0;
  #cancelTick: (() => void) | undefined;
  #cancelDecide: (() => void) | undefined;
  #isClosed = false;

  constructor(deps: TrackerServerDeps) {
    this.#deps = deps;
    this.#credit = createCredit(deps.clock);
  }

  serve<Update, Notice, Service extends TrackerService<Update>>(
    channel: Channel<Update, Notice>,
    create: (context: TrackerContext<Notice>) => Service,
  ): Service {
    const { self, roster, clock, random, logger } = this.#deps;
    const isHeard = (peer: PeerId): boolean => (this.#links.get(peer)?.silentTicks ?? 0) <= SHARING_TICKS;
    const share = (): number => (this.#share ??= shareOf([...this.sessions.keys()].filter(isHeard), roster, self));
    const service = create({
      self,
      clock,
      random,
      logger,
      share,
      sessions: this.sessions,
      credit: this.#credit,
      send: (peer, notice, options) =>
        this.#send(peer, { channel: channel.number, body: channel.notice.encode(notice) }, options?.isPaced),
      broadcast: (notice) => void this.#changes.push({ channel: channel.number, body: channel.notice.encode(notice) }),
      isSettling: () => clock.now() < this.#settledAtMs && share() < 1,
    });
    this.#services.set(channel.number, {
      receive: (session, body) => service.update(session, channel.update.decode(body)),
      join: (session) => service.join?.(session),
      leave: (session) => service.leave?.(session),
      tick: (nowMs) => service.tick?.(nowMs),
    });
    return service;
  }

  accept(peer: PeerId, certificate: CertifiedFacts, stream: MessageStream): void {
    const earlier = this.#links.get(peer);
    if (earlier) this.#end(earlier);
    const outbox = createOutbox(stream, this.#deps.clock);
    const link: Link = { peer, certificate, stream, outbox, joined: undefined, changesSent: 0, silentTicks: 0 };
    stream.listen({ onMessage: (bytes) => this.#receive(link, bytes), onClose: () => this.#end(link) });
    const isFull = this.#links.size >= MAX_MEMBERS && peer !== this.#deps.self;
    if (this.#isClosed || isFull) return stream.close();
    // Reject hosts with low credit. A host starts each session by sending its full state, so repeated attempts that run
    // out of credit halfway would keep the credit from recovering.
    if (this.#credit.isLow(peer)) return stream.close();
    this.#links.set(peer, link);
    this.#cancelTick ??= this.#deps.clock.after(TICK_MS, () => this.#tick());
  }

  close(): void {
    this.#isClosed = true;
    for (const link of this.#links.values()) this.#end(link);
    this.#cancelTick?.();
    this.#cancelDecide?.();
  }

  /**
   * Seeders are not charged, because they hold the cluster key. This host is not charged either, because it would
   * reconnect immediately if its session were closed.
   */
  #isCharged({ peer, certificate }: Link): boolean {
    return certificate.role === 'node' && peer !== this.#deps.self;
  }

  /** Runs the work and charges the node for its processing time and for the notices that it triggers. */
  #workFor(link: Link, work: () => void): void {
    if (!this.#isCharged(link) || this.#chargedPeer !== undefined) return work();
    this.#chargedPeer = link.peer;
    this.#undecided.add(link.peer);
    try {
      this.#credit.timed([link.peer], work);
    } finally {
      this.#chargedPeer = undefined;
    }
  }

  #receive(link: Link, bytes: Uint8Array): void {
    if (this.#links.get(link.peer) !== link) return;
    link.silentTicks = 0;
    try {
      if (this.#isCharged(link) && !this.#credit.take(link.peer, bytes.length)) return this.#end(link);
      for (const { channel, body } of batchMessage.decode(bytes).parts) {
        if (this.#links.get(link.peer) !== link) return;
        if (this.#credit.isSpent(link.peer)) return this.#end(link);
        this.#workFor(link, () => this.#handle(link, { channel, body }));
        this.#decideSoon();
      }
    } catch (error) {
      const level = isBadMessage(error) ? 'info' : 'error';
      this.#deps.logger[level]('tracker cannot process a message from a host; closing its session', {
        peer: link.peer,
        error,
      });
      this.#end(link);
    }
  }

  #handle(link: Link, { channel, body }: Part): void {
    const session = this.sessions.get(link.peer);
    if (channel !== memberChannel.number) return session && this.#services.get(channel)?.receive(session, body);
    const hello = memberChannel.update.decode(body);
    if (!hello.isOther) this.#hello(link, hello);
    else if (link.certificate.role === 'seeder') this.#addChange(memberPart({ absent: hello.member }));
  }

  #hello(link: Link, { member: claimed }: Hello): void {
    const { self, roster, clock } = this.#deps;
    const { peer } = link;
    const { role, name: host, zone } = link.certificate;
    if (this.#isCharged(link) && !this.#credit.take(peer, HELLO_COST)) return this.#end(link);
    const known = this.sessions.get(peer);
    const member: Member = { ...claimed, peer, role, host, zone };
    const session = Object.assign(known ?? {}, member);
    link.joined = memberPart({ joined: member });
    this.#addChange(link.joined);
    if (known) return;
    if (this.sessions.size === 0 || peer === self) this.#settledAtMs = clock.now() + SETTLE_MS;
    this.sessions.set(peer, session);
    this.#share = undefined;
    link.changesSent = this.#changes.length;
    for (const { joined } of this.#links.values()) if (joined) this.#add(link, joined);
    for (const absent of roster.values()) if (!this.sessions.has(absent.peer)) this.#add(link, memberPart({ absent }));
    this.#send(peer, memberPart({ isComplete: true }));
    for (const service of this.#services.values()) service.join?.(session);
  }

  #end(link: Link): void {
    if (this.#links.get(link.peer) !== link) return;
    this.#links.delete(link.peer);
    link.stream.close();
    const session = this.sessions.get(link.peer);
    if (!session) return;
    this.sessions.delete(link.peer);
    this.#share = undefined;
    this.#workFor(link, () => {
      this.#addChange(memberPart({ left: link.peer }));
      for (const service of this.#services.values()) service.leave?.(session);
    });
    this.#decideSoon();
  }

  #send(peer: PeerId, part: Part, isPaced = false): void {
    const link = this.#links.get(peer);
    if (!link?.joined || this.#isClosed) return;
    this.#addChanges(link);
    this.#add(link, part);
    if (isPaced && this.#credit.isLow(link.peer)) return;
    if (this.#unflushed.size === 0) queueMicrotask(() => this.#flush());
    this.#unflushed.add(link);
  }

  #add(link: Link, part: Part): void {
    if (this.#chargedPeer) this.#credit.chargeBytes(this.#chargedPeer, part.body.length);
    link.outbox.add(part);
  }

  /** Queues a change to be sent to every host. */
  #addChange(change: Part): void {
    if (this.#chargedPeer) this.#credit.chargeBytes(this.#chargedPeer, change.body.length * this.sessions.size);
    this.#changes.push(change);
  }

  #addChanges(link: Link): void {
    for (const change of this.#changes.slice(link.changesSent)) link.outbox.add(change);
    link.changesSent = this.#changes.length;
  }

  #flush(): void {
    for (const link of this.#unflushed) link.outbox.flush();
    this.#unflushed.clear();
  }

  #decideSoon(): void {
    if (!this.#isClosed) this.#cancelDecide ??= this.#deps.clock.after(DECIDE_AFTER_MS, () => this.#decideForSenders());
  }

  #decideForSenders(): void {
    this.#credit.timed([...this.#undecided], () => this.#decide());
  }

  #decide(): void {
    this.#cancelDecide?.();
    this.#cancelDecide = undefined;
    this.#undecided.clear();
    for (const service of this.#services.values()) service.tick?.(this.#deps.clock.now());
  }

  #tick(): void {
    this.#share = undefined; // the roster may have changed
    for (const link of this.#links.values()) {
      link.silentTicks += 1;
      if (link.silentTicks > SILENT_TICKS) this.#end(link);
    }
    this.#decide();
    for (const link of this.#links.values()) {
      if (!link.joined) continue;
      this.#addChanges(link);
      link.changesSent = 0;
      if (this.#links.size <= MAX_HOSTS_PER_TICK) link.outbox.flush();
      link.outbox.tick();
    }
    this.#changes = [];
    this.#cancelTick = this.#links.size > 0 ? this.#deps.clock.after(TICK_MS, () => this.#tick()) : undefined;
  }
}

function memberPart(notice: Partial<MemberNotice>): Part {
  const none = { joined: undefined, left: undefined, absent: undefined, isComplete: false };
  return { channel: memberChannel.number, body: memberChannel.notice.encode({ ...none, ...notice }) };
}
