/** The result of an operator's order on each host, in the same words for the commands and the console. */

/**
 * - `done`: the host has carried out the order.
 * - `started`: the host has accepted the order, and the operator chose not to wait for it.
 * - `offline`: the host is not connected.
 * - `unconfirmed`: the host is connected but did not confirm, so it may or may not have carried out the order.
 * - `failed`: the host refused the order, or carried out only part of it.
 */
export type HostState = 'done' | 'started' | 'offline' | 'unconfirmed' | 'failed';

export interface HostResult {
  readonly peer: string;
  /** The host's name, or its peer ID if the name is unknown. */
  readonly host: string;
  readonly state: HostState;
  /** What the host did, or what the operator should do, as a clause. Can be empty, and replaces the word "done". */
  readonly detail: string;
}

/** The result of an order that acts on several hosts. */
export interface OrderReport {
  /** Every host that the order applies to. Undefined if the order applied to only one. */
  readonly hosts?: readonly HostResult[] | undefined;
}

/** Problems come last, where a terminal still shows them. */
const STATES: readonly HostState[] = ['done', 'started', 'offline', 'unconfirmed', 'failed'];
/** Limits the names of hosts that succeeded. All other hosts are always named. */
const MAX_NAMES = 10;

export function hasSucceeded({ state }: Pick<HostResult, 'state'>): boolean {
  return state === 'done' || state === 'started';
}

export function isComplete(hosts: readonly HostResult[]): boolean {
  return hosts.every(hasSucceeded);
}

/** Returns a summary, followed by `hostLines`. */
export function orderLines(hosts: readonly HostResult[]): string[] {
  return hosts.length === 0 ? [] : [summaryOf(hosts), ...hostLines(hosts)];
}

/** Returns one line for each group of hosts with the same result. */
export function hostLines(hosts: readonly HostResult[]): string[] {
  const sorted = hosts.toSorted(
    (a, b) =>
      STATES.indexOf(a.state) - STATES.indexOf(b.state) || a.host.localeCompare(b.host, 'en', { numeric: true }),
  );
  const groups = Map.groupBy(sorted, ({ state, detail }) => {
    if (detail === '') return state;
    return state === 'done' ? detail : `${state}, ${detail}`;
  });
  return Array.from(groups, ([result, same]) => `  ${namesOf(same)}: ${result}`);
}

function summaryOf(hosts: readonly HostResult[]): string {
  const all = `${hosts.length} ${hosts.length === 1 ? 'host' : 'hosts'}`;
  if (!isComplete(hosts)) return `Incomplete: succeeded on ${hosts.filter(hasSucceeded).length} of ${all}.`;
  return hosts.some(({ state }) => state === 'started') ? `Started on ${all}.` : `Done on ${all}.`;
}

function namesOf(hosts: readonly HostResult[]): string {
  const names = hosts.map(({ host }) => host);
  if (!isComplete(hosts) || names.length <= MAX_NAMES) return names.join(', ');
  return `${names.slice(0, MAX_NAMES).join(', ')} and ${names.length - MAX_NAMES} more`;
}
