import type { PeerId } from '@quarry/content';
import type { Network } from '@quarry/network';
import type { Clock, Logger, Random } from '@quarry/runtime';
import { Client } from './client/tracker-client.ts';
import { hasMoved } from './members/member.ts';
import type { HostEntry, Member } from './members/member.ts';
import { createRoster, followHostList } from './members/roster.ts';
import { Server } from './server/tracker-server.ts';
import type { Tracker, TrackerClient } from './service.ts';
import { DESCRIBE_CALL, descriptionMessage, streamLimits, TRACKER_PROTOCOL } from './stream-messages.ts';

export interface TrackerDeps {
  readonly network: Network;
  /** Returns the current description of this host. Called every few seconds. */
  readonly self: () => Member;
  /** Whether the peer is banned or removed cluster-wide, in which case it loses its share of the origin limit. */
  readonly isExpelled: (peer: PeerId) => boolean;
  /** Returns the signed host list. Called four times per second. */
  readonly listedHosts?: () => Iterable<HostEntry>;
  /** Whether the configuration lists other hosts. If so, a node waits a few seconds for them at startup. */
  readonly expectsPeers: boolean;
  /** The list that was last passed to `saveMembers` in the previous run. */
  readonly savedMembers: readonly Member[];
  /** Called when the member list has changed, at most every two seconds. Must not throw. */
  readonly saveMembers: (members: readonly Member[]) => void;
  /** Closes the data connections to a peer. Called when the address of either host has changed. */
  readonly disconnectData?: (peer: PeerId) => void;
  readonly clock: Clock;
  readonly random: Random;
  readonly logger: Logger;
}

export interface OpenedTracker {
  /** The tracker that runs on this host. */
  readonly tracker: Tracker;
  /** The client for the elected tracker, which may be the one on this host. */
  readonly client: TrackerClient;
  /** The other seeders known to this host. Works even while the member list is unavailable. */
  knownSeeders(): readonly Member[];
  /** Call this after all services have been registered with `tracker` and `client`. */
  start(): void;
  /** Closes all sessions. The caller is responsible for closing the network afterwards. */
  close(): void;
}

/** Creates both a tracker client and a tracker server, because every host uses a tracker and can also become one. */
export function openTracker(deps: TrackerDeps): OpenedTracker {
  const { network, isExpelled, expectsPeers, clock, random, logger, disconnectData = () => {} } = deps;
  const disconnect = (peer: PeerId, addresses: readonly string[]): void => {
    disconnectData(peer);
    if (!addresses.some((address) => address.includes(`/${network.hostOf(peer)}/`))) network.hangUp(peer);
  };
  let last: Member | undefined;
  // Fall back to the last description: this runs from timers, and listing addresses throws if the process is out of
  // file descriptors.
  const self = (): Member => {
    try {
      const now = deps.self();
      if (hasMoved(last, now)) queueMicrotask(() => roster.members.forEach(({ peer }) => disconnect(peer, [])));
      return (last = now);
    } catch (error) {
      if (!last) throw error;
      return last;
    }
  };
  const roster = createRoster(clock, deps.savedMembers, deps.saveMembers, (moved) =>
    disconnect(moved.peer, moved.addresses),
  );
  const server = new Server({ self: network.peerId, roster: roster.members, clock, random, logger });
  const updateRoster = (): void =>
    followHostList(roster, deps.listedHosts?.() ?? [], { self: network.peerId, isExpelled });
  const client = new Client({ network, server, roster, self, updateRoster, expectsPeers, clock, logger });
  return {
    tracker: server,
    client,
    knownSeeders: () => client.knownSeeders(),
    start() {
      network.handleMessages(TRACKER_PROTOCOL, streamLimits, (peer, stream) => {
        const certificate = network.certificateOf(peer);
        if (certificate) server.accept(peer, certificate, stream);
        else stream.close();
      });
      network.handle(DESCRIBE_CALL, { maxRequestBytes: 1024 }, async () =>
        descriptionMessage.encode(client.describe()),
      );
      client.start();
    },
    close() {
      client.close();
      server.close();
      roster.close();
    },
  };
}
