import { lookup } from 'node:dns';
import type { LookupAddress } from 'node:dns';
import type { LookupFunction } from 'node:net';
import { callbackify } from 'node:util';
import type { Clock } from '@quarry/runtime';

/** Time for which a connection waits for a new answer if there is an earlier one. */
const REFRESH_TIMEOUT_MS = 500;

/**
 * Resolves one host name, and uses the last answer if a new one is late. Node resolves names on the threads that also
 * read and write files, so a disk that hangs would otherwise cut the gateway off from Glance.
 */
export function createLookup(clock: Clock, host: string): LookupFunction {
  let last: LookupAddress[] | undefined;
  let running: { readonly answer: Promise<LookupAddress[]>; readonly sinceMs: number } | undefined;
  const request = (): NonNullable<typeof running> => {
    const answer = new Promise<LookupAddress[]>((resolve, reject) =>
      lookup(host, { all: true }, (error, found) => (error ? reject(error) : resolve((last = found)))),
    );
    void answer.catch(() => {}).then(() => (running = undefined)); // the callers get the error
    return { answer, sinceMs: clock.now() };
  };
  running = request();
  const find = callbackify(async (): Promise<LookupAddress[]> => {
    const { answer, sinceMs } = (running ??= request());
    return await new Promise((resolve, reject) => {
      const cancel = clock.after(sinceMs + REFRESH_TIMEOUT_MS - clock.now(), () => last && resolve(last));
      void answer.then(resolve, reject).finally(cancel);
    });
  });
  return (_, { all }, done) =>
    find((error, found) => (error || all ? done(error, found) : done(null, found[0]?.address ?? '', found[0]?.family)));
}
