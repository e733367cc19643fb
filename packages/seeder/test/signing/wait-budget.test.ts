import { publicScope } from '@quarry/content';
import { createVirtualClock, errorCode } from '@quarry/runtime';
import * as fc from 'fast-check';
import { expect, test } from 'vitest';
import { createWaitBudget, MAX_BUDGET_MS, withinBudget } from '../../src/signing/wait-budget.ts';

const MIB = 2 ** 20;
const SECOND_MS = 1000;

/**
 * Simulates hosts that send the given number of bytes in each second. `queued` means that the transfer is queued behind
 * the seeder's other transfers.
 */
async function receive(hosts: readonly (readonly (number | 'queued')[])[], isAwaited: boolean) {
  const clock = createVirtualClock();
  const budget = createWaitBudget(publicScope, () => isAwaited);
  let receivedBytes = 0;
  const options = { signal: new AbortController().signal, onBytes: (bytes: number) => void (receivedBytes += bytes) };
  const codes: (string | undefined)[] = [];
  for (const seconds of hosts)
    await withinBudget(clock, budget, options, async ({ signal, onBytes, onQueued }) => {
      for (const bytes of seconds) {
        if (bytes === 'queued') onQueued();
        else onBytes(bytes);
        await clock.advance(SECOND_MS);
        signal.throwIfAborted();
      }
    }).catch((error: unknown) => codes.push(errorCode(error)));
  return { tookMs: clock.now(), receivedBytes, codes };
}

test('limits the total wait for all hosts to the budget plus their transfer time at the minimum rate', async () => {
  const seconds = fc.array(fc.oneof(fc.constant(0), fc.nat(MIB), fc.nat(9 * MIB)), { maxLength: 40, size: 'max' });
  const property = fc.property(fc.array(seconds, { maxLength: 3 }), fc.boolean(), async (hosts, isAwaited) => {
    const { tookMs, receivedBytes } = await receive(hosts, isAwaited);
    const earnedMs = (SECOND_MS * receivedBytes) / ((isAwaited ? 8 : 1) * MIB);
    expect(tookMs).toBeLessThanOrEqual(MAX_BUDGET_MS + SECOND_MS + earnedMs);
  });
  await fc.assert(property, { numRuns: 30 });
});

test('does not extend the wait budget beyond its maximum after a fast start', async () => {
  const seconds = [1000 * MIB, ...Array.from({ length: 60 }, () => 0)];
  expect(await receive([seconds], false)).toMatchObject({
    tookMs: SECOND_MS + MAX_BUDGET_MS,
    codes: ['SEEDER_OFFER_TIMEOUT'],
  });
});

test.for([MIB, 'queued'] as const)(
  'never times out a transfer that stays queued or sustains the minimum rate (each second: %s)',
  async (each) => {
    expect(await receive([Array.from({ length: 100 }, () => each)], false)).toMatchObject({ codes: [] });
  },
);
