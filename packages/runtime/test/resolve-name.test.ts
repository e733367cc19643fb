import { randomUUID } from 'node:crypto';
import type { LookupAddress } from 'node:dns';
import dns from 'node:dns/promises';
import { expect, onTestFinished, test, vi } from 'vitest';
import { createVirtualClock, unlessAborted } from '../src/index.ts';
import { withAddresses } from '../src/resolve-name.ts';

const OLD = '10.0.0.1';
const NEW = '10.0.0.2';

/** Returns a host whose first lookup has returned `OLD`, and whose later lookups hang until the test finishes them. */
async function createHost() {
  const lookups: PromiseWithResolvers<LookupAddress[]>[] = [];
  const spy = vi.spyOn(dns, 'lookup').mockImplementation(() => {
    lookups.push(Promise.withResolvers());
    return lookups.at(-1)?.promise as never;
  });
  onTestFinished(() => spy.mockRestore());
  const [clock, name] = [createVirtualClock(), randomUUID()];
  const attempts: string[] = [];
  const connect = (oldAddress: 'accepts' | 'refuses' | 'hangs' = 'accepts', signal?: AbortSignal): Promise<string> =>
    withAddresses(
      clock,
      name,
      async ([first], options) => {
        const address = first?.address ?? '';
        attempts.push(address);
        if (address === OLD && oldAddress === 'refuses') throw new Error('refused');
        if (address === OLD && oldAddress === 'hangs') await unlessAborted(new Promise(() => {}), options);
        return address;
      },
      { signal },
    );
  const answer = (address: string): void => lookups.at(-1)?.resolve([{ address, family: 4 }]);
  const first = connect();
  answer(OLD);
  await first;
  attempts.length = 0;
  return { clock, lookups, attempts, connect, answer };
}

test('uses the last known address while a DNS lookup hangs, and the new address once it completes', async () => {
  const { clock, lookups, connect, answer } = await createHost();
  const waiting = connect();
  await clock.advance(500);
  expect(await waiting).toBe(OLD);
  const later = connect();
  await clock.advance(1);
  expect(await later).toBe(OLD);
  const last = connect();
  answer(NEW);
  expect(await last).toBe(NEW);
  expect(lookups).toHaveLength(2);
});

test.for(['refuses', 'hangs'] as const)(
  'connects to the new address after a slow lookup if the previous address %s',
  async (oldAddress) => {
    const { clock, attempts, connect, answer } = await createHost();
    const connecting = connect(oldAddress);
    await clock.advance(5000);
    answer(NEW);
    expect(await connecting).toBe(NEW);
    expect(attempts).toEqual([OLD, NEW]);
  },
);

test.for(['returns the same address', 'fails'])("reports the connection's error if a slow lookup %s", async (end) => {
  const { clock, lookups, attempts, connect, answer } = await createHost();
  const failure = connect('refuses').catch(String);
  await clock.advance(5000);
  if (end === 'fails') lookups.at(-1)?.reject(new Error('no name server'));
  else answer(OLD);
  expect(await failure).toBe('Error: refused');
  expect(attempts).toEqual([OLD]);
});

test.for([100, 5000])('stops waiting for a lookup when the caller aborts after %i ms', async (ms) => {
  const { clock, connect } = await createHost();
  const caller = new AbortController();
  const failure = connect('refuses', caller.signal).catch(String);
  await clock.advance(ms);
  caller.abort(new Error('canceled'));
  expect(await failure).toBe('Error: canceled');
});
