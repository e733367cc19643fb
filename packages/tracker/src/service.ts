/**
 * The tracker is a set of services that share one stream to each host. A service has two halves: one runs in the
 * tracker and one in each host. The tracker's half keeps its state in memory, and the hosts send it again to each new
 * tracker.
 */
import type { PeerId } from '@quarry/content';
import type { Message } from '@quarry/network/messages';
import type { Clock, Logger, Random } from '@quarry/runtime';
import type { Credit } from './credit.ts';
import type { Member } from './members/member.ts';

/** The number of each service in the messages. */
export const channelNumbers = {
  members: 1,
  segments: 2,
  quota: 3,
  images: 4,
  settings: 5,
  reports: 6,
} as const;

/** An update goes from a host to the tracker, and a notice goes back. One of them may have at most 1 MiB. */
export interface Channel<Update, Notice> {
  readonly number: number;
  readonly update: Message<Update>;
  readonly notice: Message<Notice>;
}

/** A connected member. The tracker keeps one object for it until it leaves. */
export type Session = Member;

export interface TrackerContext<Notice> {
  readonly self: PeerId;
  readonly clock: Clock;
  readonly random: Random;
  readonly logger: Logger;
  readonly sessions: ReadonlyMap<PeerId, Session>;
  /** The tracker charges updates by itself. A service charges other work for a host here. */
  readonly credit: Pick<Credit, 'isLow' | 'timed'>;
  /**
   * All notices of one turn of the event loop leave as one message. Does nothing if the host has left.
   * `isPaced`: the notice waits up to a second if the host's credit is low. That slows a host that sends an update
   * after each such notice, so it does not lose its session.
   */
  send(peer: PeerId, notice: Notice, options?: { readonly isPaced: boolean }): void;
  /**
   * Sends a notice to all hosts within about a second, together with other notices. No host pays for the copies, so a
   * node must not be able to cause such notices at will.
   */
  broadcast(notice: Notice): void;
  /**
   * The connected members divided by all members that this host knows, from 0 to 1. The shares of the trackers of a
   * split cluster add up to at most 1.
   */
  share(): number;
  /**
   * Whether hosts of an earlier tracker may still be on their way to this one. Until then, missing information does not
   * mean that no host has a thing. Lasts a few seconds at most, and is false in a cluster of one host.
   */
  isSettling(): boolean;
}

/** The half of a service in the tracker. No method may throw, except `update` with SWARM_BAD_MESSAGE. */
export interface TrackerService<Update> {
  join?(session: Session): void;
  update(session: Session, update: Update): void;
  leave?(session: Session): void;
  /** Called a few milliseconds after updates, and every 250 ms while there are sessions. */
  tick?(nowMs: number): void;
}

/** The tracker of this host. Each host has one. It is idle unless hosts have chosen it. */
export interface Tracker {
  /** Adds a service. Only before the start. Returns what `create` returns. */
  serve<Update, Notice, Service extends TrackerService<Update>>(
    channel: Channel<Update, Notice>,
    create: (context: TrackerContext<Notice>) => Service,
  ): Service;
}

/** The half of a service in a host. No method may throw. A tracker may be hostile unless it is trusted. */
export interface ChannelListener<Notice> {
  /** A tracker, perhaps another one, knows nothing of this host. Send all state again. */
  onConnect?(tracker: CurrentTracker): void;
  onNotice(notice: Notice): void;
  onDisconnect?(): void;
}

export interface CurrentTracker {
  readonly peer: PeerId;
  /** Whether the tracker is this host or a seeder. */
  readonly isTrusted: boolean;
}

/** The connection of this host to the tracker that it has chosen. If it reaches no other one, it uses its own. */
export interface TrackerClient {
  readonly self: PeerId;
  /**
   * Only before the start. Returns the function that sends an update. Without a tracker it drops the update. All
   * updates of one turn of the event loop leave as one message. An urgent update does not wait for later ones.
   */
  open<Update, Notice>(channel: Channel<Update, Notice>, listener: ChannelListener<Notice>): SendUpdate<Update>;
  /** Undefined for a few seconds at the start, and after a tracker was lost. */
  current(): CurrentTracker | undefined;
  /** The other members. The list stays as it is while there is no tracker. */
  members(): ReadonlyMap<PeerId, Member>;
  /** The other hosts that belong to the cluster, connected or not. */
  roster(): ReadonlyMap<PeerId, Member>;
  /** Whether the peer has shown the certificate of a seeder: to this host, or to a seeder that was its tracker. */
  isSeeder(peer: PeerId): boolean;
}

export type SendUpdate<Update> = (update: Update, options?: { readonly isUrgent: boolean }) => void;
