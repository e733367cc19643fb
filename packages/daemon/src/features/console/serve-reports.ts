import type { PeerId } from '@quarry/content';
import type { DayTotals } from '@quarry/download/history';
import type { Session, Tracker } from '@quarry/tracker';
import { MAX_DEPARTED, reportChannel, type SavedHost } from './report-messages.ts';
import type { ReportTable } from './report-table.ts';

/**
 * The tracker side of host reporting: stores incoming reports in the table. Returns a function that sends the tracker's
 * own totals to the other seeders. A seeder that later takes over as tracker needs those totals, and those of the
 * hosts that have left, or the past savings would change.
 */
export function serveReports(
  tracker: Tracker,
  { table, ownDays, onChange }: { table: ReportTable; ownDays: () => readonly DayTotals[]; onChange: () => void },
): () => void {
  return tracker.serve(reportChannel, (context) => {
    const successors = new Set<PeerId>();
    const connected = new Set<string>([context.self]);
    const sendDeparted = (to: PeerId, hosts: readonly SavedHost[]): void => {
      const withTotals = hosts.filter(({ days }) => days.length > 0);
      for (let first = 0; first < withTotals.length; first += MAX_DEPARTED)
        context.send(to, { days: ownDays(), departed: withTotals.slice(first, first + MAX_DEPARTED) });
    };
    const sendOwn = (to: PeerId): void => context.send(to, { days: ownDays(), departed: [] });
    const note = (host: Session): void => {
      table.note(host);
      onChange();
    };
    return {
      join(host) {
        if (host.peer === context.self) return;
        connected.add(host.peer);
        note(host);
        if (host.role !== 'seeder') return;
        successors.add(host.peer);
        sendOwn(host.peer);
        sendDeparted(
          host.peer,
          table.saved().filter(({ peer }) => !connected.has(peer)),
        );
      },
      leave(host) {
        successors.delete(host.peer);
        if (host.peer === context.self) return;
        connected.delete(host.peer);
        note(host);
        const last = table.find(host.peer);
        if (last) successors.forEach((peer) => sendDeparted(peer, [last]));
      },
      update(host, report) {
        table.handle(host, report);
        if (report.days.length > 0) onChange();
      },
      reportTotals: () => successors.forEach(sendOwn),
    };
  }).reportTotals;
}
