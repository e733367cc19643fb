import { orderLines, type HostResult, type HostState } from '@quarry/summaries/orders';
import { expect, test } from 'vitest';
import { failIfIncomplete } from '../../src/cli/orders.ts';

function hostsOf(prefix: string, count: number, state: HostState, detail = ''): HostResult[] {
  return Array.from({ length: count }, (_, at) => ({
    peer: `${prefix}${at}`,
    host: `${prefix}${at + 1}`,
    state,
    detail,
  }));
}

test('groups hosts by result, and names every host that did not succeed', () => {
  const hosts = [
    ...hostsOf('f', 1, 'failed', 'no space'),
    ...hostsOf('o', 11, 'offline'),
    ...hostsOf('c', 988, 'done'),
  ];
  expect(orderLines(hosts.toReversed())).toEqual([
    'Incomplete: succeeded on 988 of 1000 hosts.',
    '  c1, c2, c3, c4, c5, c6, c7, c8, c9, c10 and 978 more: done',
    '  o1, o2, o3, o4, o5, o6, o7, o8, o9, o10, o11: offline',
    '  f1: failed, no space',
  ]);
});

test.each(['offline', 'unconfirmed', 'failed'] as const)('an order is incomplete if one host is %s', (state) => {
  const succeeded = [...hostsOf('c', 2, 'done'), ...hostsOf('s', 1, 'started')];
  expect(() => failIfIncomplete({ hosts: succeeded })).not.toThrow();
  expect(() => failIfIncomplete({ hosts: [...succeeded, ...hostsOf('x', 1, state)] })).toThrow('on 1 host: x1');
});
