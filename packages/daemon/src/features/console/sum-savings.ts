import { dayOf, sumDays, WEEK_DAYS } from '@quarry/download/history';
import { savingsOf, type ClusterSavings, type Savings } from '@quarry/summaries';
import type { SavedHost } from './report-messages.ts';

/**
 * Adds up the hosts' daily totals. Pass offline, banned and removed hosts too, because the store did send their bytes.
 */
export function sumSavings(hosts: readonly Pick<SavedHost, 'days'>[], wallMs: number): ClusterSavings {
  const days = hosts.flatMap((host) => host.days);
  const sinceDay = (first: number): Savings => savingsOf(sumDays(days.filter(({ day }) => day >= first)));
  const today = dayOf(wallMs);
  return { today: sinceDay(today), week: sinceDay(today - WEEK_DAYS + 1) };
}
