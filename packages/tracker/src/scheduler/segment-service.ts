import type { PeerId } from '@quarry/content';
import type { Network } from '@quarry/network';
import { SwarmError } from '@quarry/network/messages';
import { createScheduler } from './scheduler.ts';
import type { Session, Tracker, TrackerContext } from '../service.ts';
import { TICK_MS } from '../stream-messages.ts';
import {
  AT_RISK_CALL,
  atRiskAnswer,
  atRiskQuery,
  HOLDINGS_CALL,
  holdingsAnswer,
  holdingsQuery,
} from '../segments/query-messages.ts';
import type { SchedulerStats } from './scheduler-port.ts';
import { segmentChannel } from '../segments/segment-messages.ts';
import type { PackHolding, SegmentNotice, SegmentUpdate } from '../segments/segment-messages.ts';

const MAX_QUERY_BYTES = 4096;

type QueryHandler = (request: { readonly peer: PeerId; readonly bytes: Uint8Array }) => Uint8Array;

export interface SegmentService {
  /** All counts are zero unless this host is acting as a tracker. */
  stats(): SchedulerStats;
}

/** Registers the tracker side of the segment service, which connects the scheduler to the host sessions. */
export function serveSegments(
  tracker: Tracker,
  { network }: { readonly network: Pick<Network, 'handle'> },
): SegmentService {
  const scheduler = createScheduler();
  const holdings: QueryHandler = ({ bytes }) => {
    const byHost = new Map<PeerId, PackHolding[]>();
    for (const pack of new Set(holdingsQuery.decode(bytes).packs))
      for (const [peer, holding] of scheduler.holdings(pack)) byHost.set(peer, [...(byHost.get(peer) ?? []), holding]);
    return holdingsAnswer.encode({ hosts: [...byHost].map(([peer, cached]) => ({ peer, holdings: cached })) });
  };
  const atRisk: QueryHandler = ({ peer, bytes }) =>
    atRiskAnswer.encode(scheduler.atRisk(peer, atRiskQuery.decode(bytes).minHolders));

  return tracker.serve(segmentChannel, (context: TrackerContext<SegmentNotice>) => {
    const { clock, credit } = context;
    const handle = (name: string, answer: QueryHandler, mayRequest: (session: Session) => boolean): void =>
      void network.handle(name, { maxRequestBytes: MAX_QUERY_BYTES }, async (request) => {
        const session = context.sessions.get(request.peer);
        if (!session || !mayRequest(session))
          throw new SwarmError(
            'SWARM_REFUSED',
            'this host has no tracker session or is not allowed to make this query',
          );
        const mustWait = (): boolean => session.role !== 'seeder' && credit.isLow(session.peer);
        while (context.isSettling() || mustWait()) await clock.sleep(TICK_MS, request);
        return credit.timed(session.role === 'seeder' ? [] : [session.peer], () => answer(request));
      });
    const send = (notices: ReadonlyMap<PeerId, SegmentNotice>, isPaced = false): void => {
      for (const [peer, notice] of notices) context.send(peer, notice, { isPaced });
    };
    handle(HOLDINGS_CALL, holdings, () => true);
    handle(AT_RISK_CALL, atRisk, ({ role }) => role === 'seeder');
    return {
      join: ({ peer, zone, role }: Session) => scheduler.join({ peer, zone, isSeeder: role === 'seeder' }, clock.now()),
      update({ peer }: Session, update: SegmentUpdate) {
        scheduler.update(peer, update, clock.now());
        const wasWrongGuess = update.ended.some(({ outcome }) => outcome === 'absent');
        if (wasWrongGuess || update.needs.some(({ urgent }) => urgent.length > 0))
          send(scheduler.decideUrgent(peer, clock.now(), { isSettling: context.isSettling() }), true);
      },
      leave: ({ peer }: Session) => scheduler.leave(peer, clock.now()),
      tick: (nowMs: number) => send(scheduler.decide(nowMs, { isSettling: context.isSettling() })),
      stats: () => scheduler.stats(),
    };
  });
}
