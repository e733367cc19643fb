import type { LookupAddress } from 'node:dns';
import dns from 'node:dns/promises';
import { createSemaphore, unlessAborted } from '@quarry/runtime';
import type { Abortable } from '@quarry/runtime';

/** A lookup cannot be cancelled and occupies a thread of Node's pool, so attempts share the running one. */
const lookups = new Map<string, Promise<LookupAddress[]>>();
/** A hostile host can list any number of names whose lookups hang. Those of Glance would wait behind all of them. */
const foreign = createSemaphore(1);

/** The IP addresses that a name has now. Names that are not from the configuration are resolved one at a time. */
export function resolveName(
  name: string,
  { isConfigured = false, signal }: Abortable & { readonly isConfigured?: boolean },
): Promise<LookupAddress[]> {
  const resolve = (): Promise<LookupAddress[]> => {
    const running = lookups.get(name) ?? dns.lookup(name, { all: true }).finally(() => lookups.delete(name));
    lookups.set(name, running);
    return running;
  };
  return unlessAborted(isConfigured || lookups.has(name) ? resolve() : foreign.run(resolve, { signal }), { signal });
}
