/**
 * Protects against DNS lookups that hang. A lookup cannot be canceled, and occupies one of the few threads that also
 * perform file I/O. Hung lookups would therefore block disk access, and a hung disk delays all lookups.
 */
import type { LookupAddress } from 'node:dns';
import dns from 'node:dns/promises';
import type { Clock } from './clock.ts';
import { abortable, createSemaphore, unlessAborted, type AbortOptions } from './concurrency.ts';
import { setRecent } from './expiring-map.ts';

/** How long a lookup can delay connections before they fall back to the previous result. */
const REFRESH_TIMEOUT_MS = 500;
const MAX_REMEMBERED_NAMES = 64;

interface Lookup {
  readonly result: Promise<LookupAddress[]>;
  /** When connections stop waiting for this lookup. Set by the first connection that waits. */
  deadlineMs?: number;
}

/** Lookups in progress, shared by all callers that resolve the same name. */
const lookups = new Map<string, Lookup>();
/** The most recent result for each configured name. */
const lastResults = new Map<string, LookupAddress[]>();
/**
 * Serializes lookups of names supplied by peers. A malicious host could list any number of names whose lookups hang,
 * and lookups for Glance would queue behind them.
 */
const foreign = createSemaphore(1);

/**
 * Resolves a hostname to its current IP addresses. Names that the operator did not configure are resolved one at a
 * time.
 */
export function resolveName(
  name: string,
  { isConfigured = false, signal }: AbortOptions & { readonly isConfigured?: boolean },
): Promise<LookupAddress[]> {
  const resolve = (): Promise<LookupAddress[]> => lookUp(name, isConfigured).result;
  return unlessAborted(isConfigured || lookups.has(name) ? resolve() : foreign.run(resolve, { signal }), { signal });
}

/**
 * Calls `connect` with the addresses of a configured host. If the lookup is slow, the previous addresses are tried
 * meanwhile. If the lookup then shows that the host has moved, an unfinished or failed attempt is replaced by a new one.
 */
export async function withAddresses<T>(
  clock: Clock,
  name: string,
  connect: (addresses: readonly LookupAddress[], options: AbortOptions) => Promise<T>,
  { signal }: AbortOptions,
): Promise<T> {
  const last = lastResults.get(name);
  const lookup = lookUp(name, true);
  if (!last || (await finishesInTime(clock, lookup, { signal })))
    return await connect(await unlessAborted(lookup.result, { signal }), { signal });

  const moved = new AbortController();
  const current = lookup.result.catch(() => last); // the connection's own error is more informative
  void current.then((found) => {
    if (keyOf(found) !== keyOf(last)) moved.abort();
  });
  try {
    return await connect(last, { signal: signal ? AbortSignal.any([signal, moved.signal]) : moved.signal });
  } catch (error) {
    const found = await unlessAborted(current, { signal });
    if (!moved.signal.aborted) throw error;
    return await connect(found, { signal });
  }
}

function lookUp(name: string, isConfigured: boolean): Lookup {
  const running = lookups.get(name);
  if (running) return running;
  const result = dns.lookup(name, { all: true }).finally(() => lookups.delete(name));
  const remember = (found: LookupAddress[]): void => setRecent(lastResults, name, found, MAX_REMEMBERED_NAMES);
  if (isConfigured) result.then(remember, () => {}); // the callers receive the error
  const lookup = { result };
  lookups.set(name, lookup);
  return lookup;
}

function finishesInTime(clock: Clock, lookup: Lookup, { signal }: AbortOptions): Promise<boolean> {
  lookup.deadlineMs ??= clock.now() + REFRESH_TIMEOUT_MS;
  const leftMs = lookup.deadlineMs - clock.now();
  return abortable<boolean>(signal, (resolve) => {
    const onFinished = (): void => resolve(true);
    lookup.result.then(onFinished, onFinished);
    return clock.after(leftMs, () => resolve(false));
  });
}

/** Ignores the order, which round-robin DNS changes with every response. */
function keyOf(addresses: readonly LookupAddress[]): string {
  return addresses
    .map(({ address }) => address)
    .toSorted()
    .join();
}
