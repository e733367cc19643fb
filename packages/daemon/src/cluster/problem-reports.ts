/**
 * Keeps the health of every connected host on every seeder. A host reports when it connects and when its health
 * changes, so a cluster in a steady state sends nothing, and reading the result takes no request.
 */
import type { PeerId } from '@quarry/content';
import type { Tracker, TrackerClient } from '@quarry/tracker';
import { MAX_PROBLEMS, problemChannel } from './problem-messages.ts';
import type { HostHealth } from './problem-messages.ts';

export interface ProblemReports {
  /** Reports this host's health, unless it is unchanged. */
  publish(health: HostHealth): void;
  /** Undefined on a node, and if the host has not reported yet. */
  healthOf(peer: string): HostHealth | undefined;
}

/** Must be called before the tracker and its client start. */
export function openProblemReports({
  tracker,
  client,
}: {
  readonly tracker: Tracker;
  readonly client: Pick<TrackerClient, 'open' | 'current'>;
}): ProblemReports {
  forwardToSeeders(tracker);
  const hosts = new Map<string, HostHealth>();
  let own: HostHealth | undefined;
  // Problems can identify private images, and a node that acts as the tracker could forge them.
  const isTrusted = (): boolean => client.current()?.isTrusted === true;
  const report = (): void => {
    if (own && isTrusted()) send(own);
  };
  const send = client.open(problemChannel, {
    onConnect: report,
    onNotice({ peer, health }) {
      if (health && isTrusted()) hosts.set(peer, health);
      else hosts.delete(peer);
    },
    onDisconnect: () => hosts.clear(),
  });
  return {
    publish(health) {
      const errorsFirst = health.problems.toSorted((a, b) => Number(b.isError) - Number(a.isError));
      const next = { ...health, problems: errorsFirst.slice(0, MAX_PROBLEMS) };
      if (JSON.stringify(next) === JSON.stringify(own)) return;
      own = next;
      report();
    },
    healthOf: (peer) => hosts.get(peer),
  };
}

function forwardToSeeders(tracker: Tracker): void {
  tracker.serve(problemChannel, (context) => {
    const hosts = new Map<PeerId, HostHealth>();
    const seeders = new Set<PeerId>();
    const forward = (peer: PeerId): void => {
      for (const seeder of seeders) context.send(seeder, { peer, health: hosts.get(peer) });
    };
    return {
      join({ peer: seeder, role }) {
        if (role !== 'seeder') return;
        seeders.add(seeder);
        for (const [peer, health] of hosts) context.send(seeder, { peer, health });
      },
      update({ peer }, health) {
        hosts.set(peer, health);
        forward(peer);
      },
      leave({ peer }) {
        seeders.delete(peer);
        if (hosts.delete(peer)) forward(peer);
      },
    };
  });
}
