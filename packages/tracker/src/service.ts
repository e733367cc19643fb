/**
 * The tracker is a set of services multiplexed over one stream per host. Each service has a tracker side and a host
 * side. The tracker side keeps its state only in memory, and hosts resend their state to each new tracker.
 */
import type { PeerId } from '@quarry/content';
import type { Message } from '@quarry/network/messages';
import type { Clock, Logger, Random } from '@quarry/runtime';
import type { Credit } from './credit.ts';
import type { Member } from './members/member.ts';

/** The channel number that identifies each service on the wire. */
export const channelNumbers = {
  members: 1,
  segments: 2,
  quota: 3,
  images: 4,
  settings: 5,
  reports: 6,
  problems: 7,
} as const;

/** Hosts send updates to the tracker, and the tracker sends notices to hosts. Each is limited to 1 MiB. */
export interface Channel<Update, Notice> {
  readonly number: number;
  readonly update: Message<Update>;
  readonly notice: Message<Notice>;
}

/** A connected member. The tracker uses the same object until the member leaves. */
export type Session = Member;

export interface TrackerContext<Notice> {
  readonly self: PeerId;
  readonly clock: Clock;
  readonly random: Random;
  readonly logger: Logger;
  readonly sessions: ReadonlyMap<PeerId, Session>;
  /** The tracker charges hosts for their updates automatically. Services use this to charge for any other work. */
  readonly credit: Pick<Credit, 'isLow' | 'timed'>;
  /**
   * Sends a notice to one host, or does nothing if the host has left. Notices from the same event loop iteration are
   * batched into one message.
   *
   * With `isPaced`, the notice is delayed by up to a second if the host's credit is low. This throttles a host that
   * responds to each such notice with an update, so that it does not run out of credit and lose its session.
   */
  send(peer: PeerId, notice: Notice, options?: { readonly isPaced: boolean }): void;
  /**
   * Sends a notice to all hosts within about a second, batched with other notices. No host is charged for a broadcast,
   * so nodes must not be able to trigger one at will.
   */
  broadcast(notice: Notice): void;
  /**
   * The fraction of all known members that are connected to this tracker, from 0 to 1. In a partitioned cluster, the
   * shares of all trackers add up to at most 1.
   */
  share(): number;
  /**
   * Whether hosts may still be moving over from a previous tracker. During this time, missing information does not mean
   * that no host has the data. Settling lasts at most a few seconds, and never applies to a single-host cluster.
   */
  isSettling(): boolean;
}

/** The tracker side of a service. Its methods must not throw, except that `update` can throw SWARM_BAD_MESSAGE. */
export interface TrackerService<Update> {
  join?(session: Session): void;
  update(session: Session, update: Update): void;
  leave?(session: Session): void;
  /** Called a few milliseconds after updates, and every 250 ms while there are sessions. */
  tick?(nowMs: number): void;
}

/** This host's tracker. Every host has one, which is idle unless it has been elected. */
export interface Tracker {
  /** Registers a service and returns the result of `create`. Must be called before the tracker starts. */
  serve<Update, Notice, Service extends TrackerService<Update>>(
    channel: Channel<Update, Notice>,
    create: (context: TrackerContext<Notice>) => Service,
  ): Service;
}

/** The host side of a service. Its methods must not throw. An untrusted tracker may be malicious. */
export interface ChannelListener<Notice> {
  /**
   * Called on connecting to a tracker, possibly a different one. The tracker has no state for this host, so resend
   * everything.
   */
  onConnect?(tracker: CurrentTracker): void;
  onNotice(notice: Notice): void;
  onDisconnect?(): void;
}

export interface CurrentTracker {
  readonly peer: PeerId;
  /** Whether the tracker is this host or a seeder. */
  readonly isTrusted: boolean;
}

/** This host's connection to the elected tracker. If no other tracker is reachable, the host uses its own. */
export interface TrackerClient {
  readonly self: PeerId;
  /**
   * Registers a listener and returns a function that sends updates. Must be called before the client starts. Updates
   * are dropped while there is no tracker. Updates from the same event loop iteration are batched into one message, but
   * an urgent update is sent without waiting for later ones.
   */
  open<Update, Notice>(channel: Channel<Update, Notice>, listener: ChannelListener<Notice>): SendUpdate<Update>;
  /** Returns undefined for a few seconds after startup and after losing a tracker. */
  current(): CurrentTracker | undefined;
  /** The other connected members. The list is retained unchanged while there is no tracker. */
  members(): ReadonlyMap<PeerId, Member>;
  /** The other hosts that belong to the cluster, connected or not. */
  roster(): ReadonlyMap<PeerId, Member>;
  /**
   * Whether the peer has presented a seeder certificate, either to this host or to a seeder that was this host's
   * tracker.
   */
  isSeeder(peer: PeerId): boolean;
}

export type SendUpdate<Update> = (update: Update, options?: { readonly isUrgent: boolean }) => void;
