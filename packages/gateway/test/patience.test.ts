import { expect, test } from 'vitest';
import { GatewayError } from '../src/gateway-error.ts';
import { createPatience } from '../src/read/download-bytes.ts';

const numbers = { cutMs: 300_000, stallMs: 30_000 };
const silence = new GatewayError('GATEWAY_STALLED', 'nothing came');
const failure = new GatewayError('GATEWAY_GLANCE_TRUNCATED', 'it ended too early');

test('who is silent is waited for long, who fails again and again is not', () => {
  const patience = createPatience(numbers, 1_000);
  expect(patience.leftMs(1_000)).toBe(300_000);
  patience.glanceFailed(failure, 101_000);
  patience.glanceFailed(failure, 111_000);
  expect(patience.leftMs(111_000)).toBe(20_000);
});

test('a Glance that is silent after it failed is slow, not broken', () => {
  const patience = createPatience(numbers, 0);
  patience.glanceFailed(failure, 10_000);
  patience.glanceFailed(silence, 39_000);
  expect(patience.leftMs(40_000)).toBe(260_000);
});

test('whoever gets on begins it anew, and a time in line does not count', () => {
  const patience = createPatience(numbers, 0);
  patience.glanceFailed(failure, 10_000);
  patience.gotOn(12_000);
  expect(patience.leftMs(12_000)).toBe(300_000);
  patience.glanceFailed(failure, 20_000);
  patience.queued(60_000);
  expect(patience.leftMs(80_000)).toBe(30_000);
});
