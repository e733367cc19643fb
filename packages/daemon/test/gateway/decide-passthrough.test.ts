import * as fc from 'fast-check';
import { expect, test } from 'vitest';
import {
  afterDisconnect,
  afterHeartbeat,
  decidePassthrough,
  type NodeHistory,
} from '../../src/gateway/decide-passthrough.ts';

const MINUTE_MS = 60_000;
const event = fc.constantFrom('starting', 'ready', 'serving', 'stopping', 'disconnect');
/** An arbitrary history of node events, none of which is later than time 0. */
const anyHistory = fc.array(fc.tuple(event, fc.integer({ min: -20 * MINUTE_MS, max: 0 }))).map((events) => {
  let history: NodeHistory = {};
  for (const [what, atMs] of events.toSorted((a, b) => a[1] - b[1]))
    history = what === 'disconnect' ? afterDisconnect(history, atMs) : afterHeartbeat(history, what, atMs);
  return history;
});
const crashAt = (history: NodeHistory, atMs: number) => afterDisconnect(afterHeartbeat(history, 'ready', atMs), atMs);
const decideForNewNode = (history: NodeHistory, atMs: number) =>
  decidePassthrough(afterHeartbeat(history, 'ready', atMs), atMs);

test('after any history, the standby takes over within 9 s of silence, and a running node serves within a minute', async () => {
  await fc.assert(
    fc.property(anyHistory, (history) => {
      expect(decidePassthrough(history, 9000)).toBeDefined();
      expect(decideForNewNode(afterHeartbeat(history, 'ready', 0), MINUTE_MS)).toBeUndefined();
    }),
  );
});

test('after any history, a node that an operator has restarted serves requests immediately', async () => {
  await fc.assert(
    fc.property(anyHistory, (history) => {
      expect(decideForNewNode(afterDisconnect(afterHeartbeat(history, 'stopping', 0), 0), 1)).toBeUndefined();
    }),
  );
});

test('a node serves immediately after one crash, but receives no requests while it keeps crashing', async () => {
  await fc.assert(
    fc.property(fc.array(fc.nat(MINUTE_MS - 1)), (uptimesMs) => {
      let history = crashAt({}, 0);
      expect(decideForNewNode(history, 0)).toBeUndefined();
      history = crashAt(history, 0);
      let nowMs = 0;
      for (const uptimeMs of uptimesMs) {
        history = afterHeartbeat(history, 'starting', nowMs);
        nowMs += uptimeMs;
        expect(decideForNewNode(history, nowMs)).toBe('unstable');
        history = crashAt(history, nowMs);
      }
    }),
  );
});
