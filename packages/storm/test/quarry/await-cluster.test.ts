import { expect, test } from 'vitest';
import { hasJoined } from '../../src/quarry/storm-topology.ts';

test('considers a node joined once it has discovered all members and its tracker is ready', () => {
  expect(hasJoined({ members: 41, uptimeMs: 5000 }, 41)).toBe(true);
  expect(hasJoined({ members: 40, uptimeMs: 5000 }, 41)).toBe(false);
  expect(hasJoined({ members: 41, uptimeMs: 500 }, 41)).toBe(false);
});
