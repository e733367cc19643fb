import type { PeerId } from '@quarry/content';
import type { DayTotals } from '@quarry/download/history';
import type { Session, Tracker } from '@quarry/tracker';
import { reportChannel } from './report-messages.ts';
import type { ReportTable } from './report-table.ts';

/**
 * The tracker side of host reporting: stores incoming reports in the table. Returns a function that sends the tracker's
 * own totals to the other seeders. A seeder that later takes over as tracker needs those totals, or it would miss this
 * seeder's traffic and overstate the savings.
 */
export function serveReports(
  tracker: Tracker,
  { table, ownDays, onChange }: { table: ReportTable; ownDays: () => readonly DayTotals[]; onChange: () => void },
): () => void {
  return tracker.serve(reportChannel, (context) => {
    const successors = new Set<PeerId>();
    const note = (host: Session): void => {
      table.note(host);
      onChange();
    };
    return {
      join(host) {
        if (host.peer === context.self) return;
        note(host);
        if (host.role !== 'seeder') return;
        successors.add(host.peer);
        context.send(host.peer, { days: ownDays() });
      },
      leave(host) {
        successors.delete(host.peer);
        if (host.peer !== context.self) note(host);
      },
      update(host, report) {
        table.handle(host, report);
        if (report.days.length > 0) onChange();
      },
      reportTotals: () => successors.forEach((peer) => context.send(peer, { days: ownDays() })),
    };
  }).reportTotals;
}
