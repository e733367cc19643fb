import type { ListedForecast } from '@quarry/pins';
import { formatBytes } from '@quarry/runtime';
import { readyText } from '@quarry/summaries';
import { shortened, textTable, wrap } from '../../cli/terminal.ts';
import { countReadiness, reasonLines, reasonOf, summarizeReasons } from '../../common/unready-reasons.ts';
import type { ShelvedList } from './api.ts';

const WIDTH = 100;
/** Tenants choose the names, and a single long name would widen every row. */
const MAX_NAME = 32;
const MINUTE_MS = 60_000;

/** Lists the oldest snapshots first, so that the newest ones and the suggested fixes remain on the screen. */
export function shelvedText(
  snapshots: readonly ListedForecast[],
  { listsAll, slowHosts }: { listsAll: boolean } & Partial<Pick<ShelvedList, 'slowHosts'>>,
): string {
  if (snapshots.length === 0) return 'This seeder does not know of any shelved snapshots.';
  const unready = snapshots.filter((snapshot) => snapshot.unready);
  const rows = (listsAll ? snapshots : unready).toSorted((a, b) => b.ageMs - a.ageMs).map(rowOf);
  const table = textTable(['name', 'id', 'instance', 'project', 'age', 'state', 'from store', 'detail'], rows);
  return [
    ...(rows.length > 0 ? [table, ''] : []),
    `${readyText(countReadiness(snapshots, slowHosts))}.`,
    ...reasonLines(summarizeReasons(snapshots)).flatMap((line) => wrap(line, WIDTH)),
  ].join('\n');
}

/** Shows the full ID, because other commands can resolve an ID prefix only after a seeder has read the snapshot. */
function rowOf(snapshot: ListedForecast): string[] {
  const { name, image, instance = '', project = '', ageMs, storeBytes, unready } = snapshot;
  const state = reasonOf(snapshot) ?? 'ready';
  const detail = unready?.detail ?? '';
  return [shortened(name, MAX_NAME), image, instance, project, ageText(ageMs), state, formatBytes(storeBytes), detail];
}

function ageText(ageMs: number): string {
  const minutes = Math.max(0, Math.floor(ageMs / MINUTE_MS));
  if (minutes < 120) return `${minutes} min`;
  const hours = Math.floor(minutes / 60);
  return hours < 48 ? `${hours} h` : `${Math.floor(hours / 24)} days`;
}
