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
  /** This host as it is now. Called every few seconds. */
  readonly self: () => Omit<Member, 'clockAheadMs'>;
  /** Whether the whole cluster has banned or removed the peer. It then has no share of the limit any more. */
  readonly isExpelled: (peer: PeerId) => boolean;
  /** The signed list of hosts. Called four times a second. */
  readonly listedHosts?: () => Iterable<HostEntry>;
  /** Whether the configuration names other hosts. A node then waits a few seconds for them when it starts. */
  readonly expectsPeers: boolean;
  /** What `saveMembers` got in the last run. */
  readonly savedMembers: readonly Member[];
  /** Called when the member list has changed, at most every two seconds. Must not throw. */
  readonly saveMembers: (members: readonly Member[]) => void;
  /** Closes the data connections with a peer, because one of the two hosts has a new address. */
  readonly disconnectData?: (peer: PeerId) => void;
  readonly clock: Clock;
  readonly random: Random;
  readonly logger: Logger;
}

export interface OpenedTracker {
  /** The tracker that runs on this host. */
  readonly tracker: Tracker;
  /** The connection to the tracker that this host uses, which may be its own. */
  readonly client: TrackerClient;
  /** The other seeders that this one has heard of, also while it cannot get the member list. */
  knownSeeders(): readonly Member[];
  /** `Member.clockAheadMs` of this host. */
  clockAheadMs(): number;
  /** Call it after all services were added to `tracker` and `client`. */
  start(): void;
  /** Ends all sessions. The caller closes the network afterwards. */
  close(): void;
}

/** Every host has both halves: it uses a tracker, and it can be one. */
export function openTracker(deps: TrackerDeps): OpenedTracker {
  const { network, isExpelled, expectsPeers, clock, random, logger, disconnectData = () => {} } = deps;
  const disconnect = (peer: PeerId, addresses: readonly string[]): void => {
    disconnectData(peer);
    if (!addresses.some((address) => address.includes(`/${network.hostOf(peer)}/`))) network.hangUp(peer);
  };
  let last: Member | undefined;
  // Timers call this, and listing the addresses fails while the process has no free file descriptor.
  const self = (): Member => {
    try {
      const now = { ...deps.self(), clockAheadMs: 0 };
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
    clockAheadMs: () => client.clockAheadMs(),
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
