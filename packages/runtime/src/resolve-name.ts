/**
 * Guards against name lookups that hang. A lookup cannot be cancelled, and occupies one of the few threads that also
 * read and write files. So lookups that hang would stop the disk, and a disk that hangs delays all lookups.
 */
import type { LookupAddress } from 'node:dns';
import dns from 'node:dns/promises';
import type { LookupFunction } from 'node:net';
import { callbackify } from 'node:util';
import type { Clock } from './clock.ts';
import { createSemaphore, unlessAborted, type AbortOptions } from './concurrency.ts';

/** Time for which a connection waits for a new answer if there is an earlier one. */
const REFRESH_TIMEOUT_MS = 500;

/** All callers share the running lookup of a name. */
const lookups = new Map<string, Promise<LookupAddress[]>>();
/** A hostile host can list any number of names whose lookups hang. Those of Glance would wait behind all of them. */
const foreign = createSemaphore(1);

/** The IP addresses that a name has now. Names that are not from the operator are resolved one at a time. */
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

/** The option `lookup` for connections to one configured host. It uses the last answer if a new one is late. */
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
  refresh().catch(() => {}); // the first connection asks again, and reports the error
  return (_, { all }, done) =>
    find((error, found) => (error || all ? done(error, found) : done(null, found[0]?.address ?? '', found[0]?.family)));
}
