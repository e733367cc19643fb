/**
 * Protects against DNS lookups that hang. A lookup cannot be canceled, and occupies one of the few threads that also
 * perform file I/O. Hung lookups would therefore block disk access, and a hung disk delays all lookups.
 */
import type { LookupAddress } from 'node:dns';
import dns from 'node:dns/promises';
import type { LookupFunction } from 'node:net';
import { callbackify } from 'node:util';
import type { Clock } from './clock.ts';
import { createSemaphore, unlessAborted, type AbortOptions } from './concurrency.ts';

/** How long a connection waits for a fresh lookup before falling back to the previous result. */
const REFRESH_TIMEOUT_MS = 500;

/** Lookups in progress, shared by all callers that resolve the same name. */
const lookups = new Map<string, Promise<LookupAddress[]>>();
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
  const resolve = (): Promise<LookupAddress[]> => {
    const running = lookups.get(name) ?? dns.lookup(name, { all: true }).finally(() => lookups.delete(name));
    lookups.set(name, running);
    return running;
  };
  return unlessAborted(isConfigured || lookups.has(name) ? resolve() : foreign.run(resolve, { signal }), { signal });
}

/**
 * Creates the `lookup` option for connections to one configured host. If a lookup is slow, the previous result is used.
 */
export function createLookup(clock: Clock, host: string): LookupFunction {
  let last: LookupAddress[] | undefined;
  let runningSinceMs: number | undefined;
  const refresh = async (): Promise<LookupAddress[]> => {
    runningSinceMs ??= clock.now();
    try {
      last = await resolveName(host, { isConfigured: true });
      return last;
    } finally {
      runningSinceMs = undefined;
    }
  };
  const find = callbackify(async (): Promise<LookupAddress[]> => {
    const answer = refresh();
    const runningMs = clock.now() - (runningSinceMs ?? clock.now());
    return await new Promise((resolve, reject) => {
      const cancel = clock.after(REFRESH_TIMEOUT_MS - runningMs, () => last && resolve(last));
      void answer.then(resolve, reject).finally(cancel);
    });
  });
  refresh().catch(() => {}); // the first connection retries and reports the error
  return (_, { all }, done) =>
    find((error, found) => (error || all ? done(error, found) : done(null, found[0]?.address ?? '', found[0]?.family)));
}
