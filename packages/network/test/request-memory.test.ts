import type { PeerId } from '@quarry/content';
import { expect, test } from 'vitest';
import { createRequestMemory } from '../src/request-memory.ts';

const [attacker, member] = ['attacker', 'member'] as [PeerId, PeerId];

test('cancels the oldest requests of the peer that uses the most request memory', () => {
  const memory = createRequestMemory({ maxBytes: 100 });
  const canceled: string[] = [];
  const reserve = (peer: PeerId, bytes: number, name: string): (() => void) =>
    memory.reserve(peer, bytes, () => canceled.push(name));
  const endFirst = reserve(attacker, 40, 'first');
  reserve(attacker, 40, 'second');
  expect(canceled).toEqual([]);
  reserve(member, 30, 'honest');
  expect(canceled).toEqual(['first']);
  endFirst(); // its memory was already released
  reserve(attacker, 30, 'third');
  expect(canceled).toEqual(['first']);
  reserve(member, 30, 'honest too');
  expect(canceled).toEqual(['first', 'second']);
});

test('releases the memory of a finished request', () => {
  const memory = createRequestMemory({ maxBytes: 100 });
  const cancel = (): never => expect.unreachable('no request should be canceled');
  for (let i = 0; i < 10; i += 1) memory.reserve(member, 90, cancel)();
});
