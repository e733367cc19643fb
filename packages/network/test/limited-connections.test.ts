import { expect, test } from 'vitest';
import { createLimitedConnections } from '../src/limited-connections.ts';

test('drops connections of the owner that has the most when the limit is exceeded', () => {
  const connections = createLimitedConnections<string>({ max: 4, drops: 'oldest' });
  expect(connections.add('member', 'host')).toBeUndefined();
  expect(['a', 'b', 'c', 'd', 'e'].map((name) => connections.add(name, 'stranger'))).toEqual([
    undefined,
    undefined,
    undefined,
    'a',
    'b',
  ]);
  expect(connections.add('another member', 'other host')).toBe('c');
  connections.remove('member');
  connections.remove('a');
  expect(connections.size).toBe(3);
  expect(connections.add('f', 'stranger')).toBeUndefined();
});

test('drops the new connection rather than an established one if no other owner has more connections', () => {
  const connections = createLimitedConnections<string>({ max: 3, drops: 'newest' });
  for (const name of ['a', 'b']) connections.add(name, 'attacker');
  connections.add('one', 'one host');
  expect(connections.add('two', 'another host')).toBe('b');
  expect(connections.add('three', 'third host')).toBe('three');
});
