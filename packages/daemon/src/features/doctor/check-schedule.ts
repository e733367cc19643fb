/** Decides how often each check runs while nobody asks for its result. */
import { SHELVED_CHECK } from '../../common/unready-reasons.ts';

export const TICK_MS = 5000;
const EVERY_MS = 30_000;
/** A problem is checked more often, so that it disappears soon after the repair. */
const PROBLEM_EVERY_MS = 10_000;
const REMOTE_EVERY_MS = 60_000;
/** Larger clusters check Glance and Nova less often, so that all hosts together begin under two checks per second. */
const REMOTE_MS_PER_HOST = 600;
/** Remote checks first run between one and two times this long after startup, when the gateway is certain to be up. */
const FIRST_REMOTE_MS = 15_000;

/** Checks that send requests to Glance, the Nova API or the seeders. */
const REMOTE = ['glance', 'unshelve', 'nova endpoint', 'sites'];
/** Checks that write files or open connections, and whose results rarely change. They are repeated only if they fail. */
const ONCE = ['file-system', 'ports'];
/** `clones` never fails, and every seeder evaluates the shelved snapshots itself. */
const ON_REQUEST = ['clones', SHELVED_CHECK];

/** Whether the check is cheap enough to run for every reader, who then never sees it lag behind the daemon's state. */
export function isLive(name: string): boolean {
  return ['members', 'versions', 'lazy files', 'removed', SHELVED_CHECK].includes(name);
}

/** Whether an unshelve can change the check's result. */
export function isOfNova(name: string): boolean {
  return ['nova', 'base files', 'slow unshelves'].includes(name);
}

/** `jitter` is a number from 0 to 1 that is fixed for each host. `hosts` is the size of the cluster. */
export function isDueInBackground(
  name: string,
  { ageMs, hasProblem }: { readonly ageMs: number; readonly hasProblem: boolean },
  { uptimeMs, hosts, jitter }: { readonly uptimeMs: number; readonly hosts: number; readonly jitter: number },
): boolean {
  if (ON_REQUEST.includes(name)) return false;
  // Half a tick of tolerance keeps a check that ran a moment after one tick from missing the tick on which it is due.
  const isOlder = (ms: number): boolean => ageMs > ms - TICK_MS / 2;
  if (!REMOTE.includes(name) && !ONCE.includes(name)) return isOlder(hasProblem ? PROBLEM_EVERY_MS : EVERY_MS);
  if (ageMs === Infinity) return uptimeMs > FIRST_REMOTE_MS * (1 + jitter);
  if (ONCE.includes(name) && !hasProblem) return false;
  return isOlder(Math.max(REMOTE_EVERY_MS, hosts * REMOTE_MS_PER_HOST) * (1 + jitter / 4));
}
