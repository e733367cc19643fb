/** Keeps this host connected to the best tracker that it can reach. `election.ts` decides which one that is. */
import type { PeerId } from '@quarry/content';
import type { MessageStream, Network } from '@quarry/network';
import type { Clock, Logger } from '@quarry/runtime';
import { createCredit } from '../credit.ts';
import type { Member } from '../members/member.ts';
import type { Roster } from '../members/roster.ts';
import { createStreamPair } from '../outbox.ts';
import type { TrackerServer } from '../server/tracker-server.ts';
import type { Channel, ChannelListener, CurrentTracker, SendUpdate, TrackerClient } from '../service.ts';
import { streamLimits, TICK_MS, TRACKER_PROTOCOL } from '../stream-messages.ts';
import type { Description, MemberNotice } from '../stream-messages.ts';
import { openConnection } from './connection.ts';
import type { Connection } from './connection.ts';
import { createDiscovery, createMissingCaller } from './discovery.ts';
import { compareCandidates, nextCandidate, retryAfterMs } from './election.ts';
import type { Attempt, Candidate } from './election.ts';

/** A node that starts waits this long for its bootstrap connections before it works alone. */
const JOIN_MS = 3000;
/** A host that has lost its tracker works alone if it finds no other one in this time. It keeps looking. */
const ALONE_AFTER_MS = 3000;
const ATTEMPT_MS = 10_000;

export interface ClientDeps {
  readonly network: Network;
  readonly server: TrackerServer;
  readonly roster: Roster;
  readonly self: () => Member;
  /** `trust.publishers`. */
  readonly trusted: readonly PeerId[];
  /** Whether the configuration names other hosts. */
  readonly expectsPeers: boolean;
  readonly clock: Clock;
  readonly logger: Logger;
}

interface Listener extends Omit<ChannelListener<never>, 'onNotice'> {
  receive(body: Uint8Array): void;
}

export class Client implements TrackerClient {
  readonly self: PeerId;
  readonly #deps: ClientDeps;
  readonly #listeners = new Map<number, Listener>();
  readonly #attempts = new Map<PeerId, Attempt>();
  readonly #connections = new Set<Connection>();
  readonly #closing = new AbortController();
  readonly #discovery;
  readonly #credit;
  readonly #callMissing;
  #current: { readonly connection: Connection; readonly candidate: Candidate } | undefined;
  #members: ReadonlyMap<PeerId, Member> = new Map();
  /** Listing the addresses of this host is slow, and the election does not need them. */
  #own: Pick<Member, 'peer' | 'role' | 'addresses'>;
  #aloneNotBeforeMs = 0;
  #aloneAtLatestMs = Infinity;
  #stop: (() => void)[] = [];
  #cancelTick = (): void => {};

  constructor(deps: ClientDeps) {
    this.self = deps.network.peerId;
    this.#deps = deps;
    this.#own = { peer: this.self, role: 'node', addresses: [] };
    this.#credit = createCredit(deps.clock);
    this.#callMissing = createMissingCaller({ ...deps, signal: this.#closing.signal });
    this.#discovery = createDiscovery({ ...deps, signal: this.#closing.signal, onFound: () => this.#elect() });
  }

  open<Update, Notice>(channel: Channel<Update, Notice>, listener: ChannelListener<Notice>): SendUpdate<Update> {
    this.#listeners.set(channel.number, {
      receive: (body) => listener.onNotice(channel.notice.decode(body)),
      onConnect: (tracker) => listener.onConnect?.(tracker),
      onDisconnect: () => listener.onDisconnect?.(),
    });
    return (update, options) =>
      this.#current?.connection.send({ channel: channel.number, body: channel.update.encode(update) }, options);
  }

  current(): CurrentTracker | undefined {
    const { peer, isTrusted } = this.#current?.candidate ?? {};
    return peer && { peer, isTrusted: peer === this.self || isTrusted === true };
  }

  members(): ReadonlyMap<PeerId, Member> {
    return this.#members;
  }

  isTrustedSeeder(peer: PeerId): boolean {
    const member = this.#members.get(peer) ?? this.#deps.roster.members.get(peer);
    return member?.role === 'seeder' && this.#deps.trusted.includes(peer);
  }

  knownSeeders(): Member[] {
    const known = new Map(
      [...this.#deps.roster.members.values(), ...this.#discovery.found()].map((one) => [one.peer, one]),
    );
    return this.#deps.trusted.flatMap((peer) => (peer !== this.self && known.get(peer)) || []);
  }

  clockAheadMs(): number {
    return this.#current?.connection.clockAheadMs() ?? 0;
  }

  describe(): Description {
    const peer = this.#current?.candidate.peer;
    const tracker = peer && this.#members.get(peer);
    return { member: this.#deps.self(), tracker, isTrackerTrusted: peer !== undefined && this.isTrustedSeeder(peer) };
  }

  start(): void {
    const { network, clock, expectsPeers, self } = this.#deps;
    this.#aloneAtLatestMs = clock.now() + JOIN_MS;
    this.#own = { ...this.#own, role: self().role };
    if (expectsPeers && this.#own.role === 'node') this.#aloneNotBeforeMs = this.#aloneAtLatestMs;
    // A tracker hears from its members by itself.
    const peerConnected = (): void =>
      void (this.current()?.peer === this.self || this.#discovery.sendQuery(this.#members));
    this.#stop.push(network.listen({ peerConnected }));
    this.#tick();
  }

  close(): void {
    this.#closing.abort(new Error('this host stops'));
    this.#cancelTick();
    for (const stop of this.#stop) stop();
    for (const connection of this.#connections) connection.close({ isLeaving: true });
  }

  #tick(): void {
    this.#cancelTick = this.#deps.clock.after(TICK_MS, () => this.#tick());
    for (const connection of this.#connections) connection.tick();
    if (this.#admitsMembers()) this.#deps.roster.expire(this.#members);
    if (this.#own.role === 'seeder' && this.current()?.peer === this.self) this.#callMissing(this.#members);
    this.#discovery.sendQuery(this.#members);
    this.#elect();
  }

  /** While a cluster has lost its seeders, its member list stays as it is. A seeder divides the limit by its list. */
  #admitsMembers(): boolean {
    const tracker = this.#current?.candidate;
    if (tracker?.role === 'seeder' && tracker.isTrusted) return true;
    return (
      tracker !== undefined && !this.#knowsSeeder() && (tracker.peer === this.self || this.#deps.self().role === 'node')
    );
  }

  #knowsSeeder(): boolean {
    return this.#deps.trusted.some((peer) => this.#deps.roster.members.get(peer)?.role === 'seeder');
  }

  #candidateOf({ peer, role, addresses }: Pick<Member, 'peer' | 'role' | 'addresses'>): Candidate {
    const { trusted, server } = this.#deps;
    if (peer !== this.self)
      return { peer, role, addresses, isTrusted: trusted.includes(peer) || this.#discovery.isEndorsed(peer) };
    // A seeder that lists no other one follows another seeder only while no host uses its own tracker.
    const isUsed = server.sessions.size > Number(server.sessions.has(peer));
    return { peer, role, addresses, isUnused: !isUsed, isTrusted: isUsed || trusted.some((other) => other !== peer) };
  }

  #elect(): void {
    if (this.#closing.signal.aborted) return;
    const { roster, clock } = this.#deps;
    const isClosedList = this.#knowsSeeder();
    const found = this.#discovery.found().filter((member) => !isClosedList || this.#candidateOf(member).isTrusted);
    const current = this.#current && this.#candidateOf(this.#current.candidate);
    const known = new Map<PeerId, Candidate>();
    for (const member of [...found, ...roster.members.values(), this.#own]) {
      if (current?.role === 'seeder' && member.role === 'node') continue; // saves sorting all members
      const before = known.get(member.peer);
      // An open list may come from a hostile tracker, which could call a trusted seeder a node.
      const role =
        !isClosedList && before?.isTrusted && before.role === 'seeder' && member.peer !== this.self
          ? 'seeder'
          : member.role;
      const addresses = [...(before?.addresses ?? []), ...member.addresses];
      known.set(member.peer, this.#candidateOf({ peer: member.peer, role, addresses }));
    }
    if (current) known.set(current.peer, current);
    for (const [peer, { retryAtMs }] of this.#attempts) if (retryAtMs && !known.has(peer)) this.#attempts.delete(peer);
    const state = {
      self: this.self,
      current: current?.peer,
      ranked: [...known.values()].sort(compareCandidates),
      attempts: this.#attempts,
      aloneNotBeforeMs: this.#aloneNotBeforeMs,
      aloneAtLatestMs: this.#aloneAtLatestMs,
    };
    const next = nextCandidate(state, clock.now());
    if (next) void this.#attempt(next);
  }

  async #attempt(candidate: Candidate): Promise<void> {
    const { clock, logger } = this.#deps;
    const { peer } = candidate;
    const attempt = { beganAtMs: clock.now(), failures: this.#attempts.get(peer)?.failures ?? 0 };
    this.#attempts.set(peer, { ...attempt, retryAtMs: undefined });
    const ended = (): void => {
      const failures = attempt.failures + 1;
      this.#attempts.set(peer, { ...attempt, failures, retryAtMs: clock.now() + retryAfterMs(candidate, failures) });
      this.#elect();
    };
    try {
      const stream = await this.#openStream(candidate);
      if (this.#closing.signal.aborted) return stream.close();
      const isCurrent = (): boolean => this.#current?.connection === connection;
      const connection = openConnection(
        this.#deps,
        { peer, stream, credit: candidate.isTrusted || peer === this.self ? undefined : this.#credit },
        {
          onReady: () => this.#adopt(connection, candidate),
          onMember: (notice) => this.#noteMember(notice),
          onPart: ({ channel, body }) => this.#listeners.get(channel)?.receive(body),
          onClose: () => {
            this.#connections.delete(connection);
            if (isCurrent()) {
              attempt.failures = 0;
              this.#lose();
            }
            ended();
          },
        },
      );
      this.#connections.add(connection);
    } catch (error) {
      logger.debug('cannot reach a tracker', { peer, error: String(error) });
      ended();
    }
  }

  async #openStream({ peer, addresses }: Candidate): Promise<MessageStream> {
    const { network, server, clock } = this.#deps;
    if (peer === this.self) {
      const [ours, theirs] = createStreamPair();
      server.accept(peer, '', theirs);
      return ours;
    }
    const late = new AbortController();
    const cancel = clock.after(ATTEMPT_MS, () => {
      late.abort(new Error('the host did not answer'));
      network.hangUp(peer); // the connection may be dead without a sign
    });
    try {
      const signal = AbortSignal.any([late.signal, this.#closing.signal]);
      await network.dial(peer, addresses, { signal });
      return await network.openMessages(peer, TRACKER_PROTOCOL, { ...streamLimits, signal });
    } finally {
      cancel();
    }
  }

  #adopt(connection: Connection, candidate: Candidate): void {
    const before = this.#current;
    if (before && compareCandidates(this.#candidateOf(before.candidate), this.#candidateOf(candidate)) < 0)
      return connection.close();
    if (before) this.#lose();
    this.#current = { connection, candidate };
    this.#members = connection.members;
    before?.connection.close();
    if (this.#admitsMembers()) for (const member of this.#members.values()) this.#deps.roster.add(member);
    const { peer, role } = candidate;
    const isFallback = role === 'node' && this.#knowsSeeder();
    const fields = { peer, host: peer === this.self ? 'this host' : this.#members.get(peer)?.host };
    if (isFallback) this.#deps.logger.warn('no seeder can be reached, so a node is the tracker', fields);
    else this.#deps.logger.info('connected to the tracker', fields);
    const tracker = this.current() as CurrentTracker;
    for (const listener of this.#listeners.values()) listener.onConnect?.(tracker);
  }

  #lose(): void {
    this.#current = undefined;
    this.#aloneNotBeforeMs = 0;
    this.#aloneAtLatestMs = this.#deps.clock.now() + ALONE_AFTER_MS;
    for (const listener of this.#listeners.values()) listener.onDisconnect?.();
  }

  #noteMember({ joined, left, hasStopped }: MemberNotice): void {
    if (!this.#admitsMembers()) return;
    const { roster, trusted } = this.#deps;
    if (joined) roster.add(joined);
    if (left && hasStopped && !trusted.includes(left)) roster.remove(left);
  }
}
