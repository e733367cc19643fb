import { expect, test } from 'vitest';
import { hasJoined } from '../../src/quarry/start-cluster.ts';

const budget = { grantor: undefined, budget: { bytesPerSecond: 1, reads: 1 } };
const node = { members: 41, peers: 24, uptimeMs: 5000, originBudget: undefined };

test('a node has joined when it knows all others and is connected to enough', () => {
  expect(hasJoined(node, 41)).toBe(true);
  expect(hasJoined({ ...node, members: 40 }, 41)).toBe(false);
  expect(hasJoined({ ...node, peers: 5 }, 41)).toBe(false);
  expect(hasJoined({ ...node, members: 3, peers: 2 }, 3)).toBe(true);
});

test('if the origin has a budget, a node has joined when it has its share', () => {
  const limited = { ...node, originBudget: budget as never };
  expect(hasJoined(limited, 41)).toBe(false);
  expect(hasJoined({ ...limited, uptimeMs: 17_000 }, 41)).toBe(true);
});
