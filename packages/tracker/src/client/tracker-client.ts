/** Keeps this host connected to the highest-ranked reachable tracker. The ranking is defined in `election.ts`. */
import type { PeerId } from '@quarry/content';
import type { MessageStream, Network } from '@quarry/network';
import type { Clock, Logger } from '@quarry/runtime';
import { createCredit } from '../credit.ts';
import type { Member } from '../members/member.ts';
import type { Roster } from '../members/roster.ts';
import { createStreamPair } from '../outbox.ts';
import type { TrackerServer } from '../server/tracker-server.ts';
import type { Channel, ChannelListener, CurrentTracker, SendUpdate, TrackerClient } from '../service.ts';
import { memberChannel, streamLimits, TICK_MS, TRACKER_PROTOCOL } from '../stream-messages.ts';
import type { Description } from '../stream-messages.ts';
import { openConnection } from './connection.ts';
import type { Connection } from './connection.ts';
import { createDiscovery, createAbsentMemberDialer } from './discovery.ts';
import { compareCandidates, nextCandidate, retryAfterMs } from './election.ts';
import type { Attempt, Candidate } from './election.ts';

/** How long a node waits at startup for its bootstrap connections before it acts as its own tracker. */
const JOIN_MS = 3000;
/**
 * After losing its tracker, a host acts as its own tracker if it finds no other within this time. It keeps searching
 * for a better one.
 */
const STANDALONE_AFTER_MS = 3000;
const ATTEMPT_MS = 10_000;

export interface ClientDeps {
  readonly network: Network;
  readonly server: TrackerServer;
  readonly roster: Roster;
  readonly self: () => Member;
  /** Applies the operator's host list to the roster. Called on every tick. See `followHostList`. */
  readonly updateRoster: () => void;
  /** Whether the configuration lists other hosts. */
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
  readonly #dialAbsentMembers;
  #current: { readonly connection: Connection; readonly candidate: Candidate } | undefined;
  #members: ReadonlyMap<PeerId, Member> = new Map();
  /** This host as a candidate. It omits the addresses, which are slow to list and not needed for the election. */
  #own: Pick<Member, 'peer' | 'role' | 'addresses'>;
  #standaloneNotBeforeMs = 0;
  #standaloneAtLatestMs = Infinity;
  #stop: (() => void)[] = [];
  #cancelTick = (): void => {};

  constructor(deps: ClientDeps) {
    this.self = deps.network.peerId;
    this.#deps = deps;
    this.#own = { peer: this.self, role: 'node', addresses: [] };
    this.#credit = createCredit(deps.clock);
    this.#dialAbsentMembers = createAbsentMemberDialer({ ...deps, signal: this.#closing.signal });
    this.#discovery = createDiscovery({
      ...deps,
      isSeeder: (peer) => this.isSeeder(peer),
      signal: this.#closing.signal,
      onFound: () => this.#elect(),
    });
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
    const { peer, role } = this.#current?.candidate ?? {};
    return peer && { peer, isTrusted: peer === this.self || role === 'seeder' };
  }

  members(): ReadonlyMap<PeerId, Member> {
    return this.#members;
  }

  roster(): ReadonlyMap<PeerId, Member> {
    return this.#deps.roster.members;
  }

  isSeeder(peer: PeerId): boolean {
    const known = this.#deps.network.certificateOf(peer) ?? this.#members.get(peer) ?? this.roster().get(peer);
    return known?.role === 'seeder';
  }

  knownSeeders(): Member[] {
    const known = new Map([...this.roster().values(), ...this.#discovery.found()].map((one) => [one.peer, one]));
    return [...known.values()].filter(({ peer }) => peer !== this.self && this.isSeeder(peer));
  }

  describe(): Description {
    const peer = this.#current?.candidate.peer;
    const tracker = peer && this.#members.get(peer);
    return { member: this.#deps.self(), tracker };
  }

  start(): void {
    const { network, clock, expectsPeers, self } = this.#deps;
    this.#standaloneAtLatestMs = clock.now() + JOIN_MS;
    this.#own = { ...this.#own, role: self().role };
    if (expectsPeers && this.#own.role === 'node') this.#standaloneNotBeforeMs = this.#standaloneAtLatestMs;
    // A host that is the tracker does not need to query a new peer, because its members contact it on their own.
    const peerConnected = (): void => {
      if (this.current()?.peer !== this.self) this.#discovery.sendQuery(this.#members);
    };
    this.#stop.push(network.listen({ peerConnected }));
    this.#tick();
  }

  close(): void {
    this.#closing.abort(new Error('this host is shutting down'));
    this.#cancelTick();
    for (const stop of this.#stop) stop();
    for (const connection of this.#connections) connection.close();
  }

  #tick(): void {
    this.#cancelTick = this.#deps.clock.after(TICK_MS, () => this.#tick());
    for (const connection of this.#connections) connection.tick();
    this.#deps.updateRoster();
    if (this.#own.role === 'seeder' && this.current()?.peer === this.self) this.#dialAbsentMembers(this.#members);
    this.#discovery.sendQuery(this.#members);
    this.#elect();
  }

  /**
   * Whether new hosts may be added to the roster. The roster is frozen while the cluster has lost its seeders, because
   * trackers use it to divide the origin limit among hosts.
   */
  #admitsMembers(): boolean {
    const tracker = this.#current?.candidate;
    return tracker !== undefined && (tracker.role === 'seeder' || !this.#knowsSeeder());
  }

  #knowsSeeder(): boolean {
    return this.roster()
      .values()
      .some(({ role }) => role === 'seeder');
  }

  #roleOf(peer: PeerId): Member['role'] {
    return this.isSeeder(peer) ? 'seeder' : 'node';
  }

  #candidateOf({ peer, addresses }: Pick<Member, 'peer' | 'addresses'>): Candidate {
    const { sessions } = this.#deps.server;
    const isUnused = peer === this.self && sessions.keys().every((one) => one === peer);
    return { peer, role: this.#roleOf(peer), addresses, isUnused };
  }

  #elect(): void {
    if (this.#closing.signal.aborted) return;
    const { roster, clock } = this.#deps;
    const isClosedList = this.#knowsSeeder();
    const found = this.#discovery.found().filter(({ peer }) => !isClosedList || this.isSeeder(peer));
    const current = this.#current && this.#candidateOf(this.#current.candidate);
    const known = new Map<PeerId, Candidate>();
    for (const { peer, role, addresses } of [...found, ...roster.members.values(), this.#own]) {
      if (current?.role === 'seeder' && role === 'node') continue; // avoids sorting all members
      known.set(peer, this.#candidateOf({ peer, addresses: [...(known.get(peer)?.addresses ?? []), ...addresses] }));
    }
    if (current) known.set(current.peer, current);
    for (const [peer, { retryAtMs }] of this.#attempts) if (retryAtMs && !known.has(peer)) this.#attempts.delete(peer);
    const state = {
      self: this.self,
      current: current?.peer,
      ranked: [...known.values()].sort(compareCandidates),
      attempts: this.#attempts,
      standaloneNotBeforeMs: this.#standaloneNotBeforeMs,
      standaloneAtLatestMs: this.#standaloneAtLatestMs,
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
      const stream = await this.#openStream(candidate, attempt.failures);
      if (this.#closing.signal.aborted) return stream.close();
      const isTrusted = peer === this.self || this.isSeeder(peer);
      const verify = (member: Member): Member => (isTrusted ? member : { ...member, role: this.#roleOf(member.peer) });
      const isCurrent = (): boolean => this.#current?.connection === connection;
      const connection = openConnection(
        this.#deps,
        { peer, stream, verify, credit: isTrusted ? undefined : this.#credit },
        {
          onReady: () => this.#adopt(connection, this.#candidateOf(candidate)),
          onJoined: (member) => {
            if (this.#admitsMembers()) this.#deps.roster.add(member);
          },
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
      logger.debug('cannot reach a tracker candidate', { peer, error: String(error) });
      ended();
    }
  }

  async #openStream({ peer, addresses }: Candidate, failures: number): Promise<MessageStream> {
    const { network, server, clock } = this.#deps;
    if (peer === this.self) {
      const [ours, theirs] = createStreamPair();
      const { role, host: name, zone } = this.#deps.self();
      server.accept(peer, { role, name, zone }, theirs);
      return ours;
    }
    const timeout = new AbortController();
    const cancel = clock.after(ATTEMPT_MS, () => {
      timeout.abort(new Error('timed out connecting to the tracker candidate'));
      network.hangUp(peer); // the connection may have died silently
    });
    try {
      const signal = AbortSignal.any([timeout.signal, this.#closing.signal]);
      // A neighbor can report forged addresses, so every second attempt uses only the addresses in the roster.
      const saved = failures % 2 === 0 ? this.roster().get(peer)?.addresses : undefined;
      await network.dial(peer, saved ?? addresses, { signal });
      return await network.openMessages(peer, TRACKER_PROTOCOL, { ...streamLimits, signal });
    } finally {
      cancel();
    }
  }

  #adopt(connection: Connection, candidate: Candidate): void {
    const before = this.#current;
    if (before && compareCandidates(this.#candidateOf(before.candidate), candidate) < 0) return connection.close();
    if (before) this.#lose();
    this.#current = { connection, candidate };
    this.#members = connection.members;
    before?.connection.close();
    const { peer, role } = candidate;
    if (this.#admitsMembers()) this.#copyRoster(connection, role);
    const isFallback = role === 'node' && this.#knowsSeeder();
    const fields = { peer, host: peer === this.self ? 'this host' : this.#members.get(peer)?.host };
    if (isFallback) this.#deps.logger.warn('no seeder is reachable; using a node as the tracker', fields);
    else this.#deps.logger.info('connected to the tracker', fields);
    const tracker = this.current() as CurrentTracker;
    for (const listener of this.#listeners.values()) listener.onConnect?.(tracker);
  }

  #lose(): void {
    this.#current = undefined;
    this.#standaloneNotBeforeMs = 0;
    this.#standaloneAtLatestMs = this.#deps.clock.now() + STANDALONE_AFTER_MS;
    for (const listener of this.#listeners.values()) listener.onDisconnect?.();
  }

  /**
   * Merges the tracker's member list into the roster. A node adopts a seeder's list as is. A seeder may know additional
   * hosts, which it reports to the tracker.
   */
  #copyRoster(connection: Connection, trackerRole: Member['role']): void {
    const { members, absent } = connection;
    const { roster } = this.#deps;
    const isListed = (peer: PeerId): boolean => members.has(peer) || absent.has(peer);
    if (trackerRole === 'seeder' && this.#own.role === 'node') roster.retain(isListed);
    for (const member of this.#own.role === 'seeder' ? roster.members.values() : []) {
      if (isListed(member.peer)) continue;
      const body = memberChannel.update.encode({ member, isOther: true });
      connection.send({ channel: memberChannel.number, body });
    }
    for (const member of [...absent.values(), ...members.values()]) roster.add(member);
  }
}
