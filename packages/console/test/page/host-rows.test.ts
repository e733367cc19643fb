import type { ListedHost, MemberSummary } from '@quarry/summaries';
import { expect, test } from 'vitest';
import { contactText, hostRows, stateText } from '../../src/page/host-rows.ts';

function member(peer: string, state: MemberSummary['state']): MemberSummary {
  return { peer, host: peer, zone: 'rack-1', role: 'node', state, stats: null };
}

function listed(peer: string, state: ListedHost['state'], version = '0.1.0'): ListedHost {
  const unknown = { group: null, address: '', lastContactMs: null, keptBytes: null };
  return {
    peer,
    name: peer,
    zone: 'rack-1',
    role: 'node',
    state,
    version,
    hasClusterKey: false,
    isConnected: false,
    ...unknown,
  };
}

function show(members: readonly MemberSummary[], list: readonly ListedHost[]): readonly string[] {
  return hostRows(members, list).map((row) => `${row.host}: ${stateText(row)}; ${contactText(row)}`);
}

test('does not show a host with a problem as ok', () => {
  const finding = { check: 'hosts', level: 'warning', message: '', advice: '' } as const;
  const findings = [
    { ...finding, cause: 'writer', hosts: [{ peer: 'c2', host: 'c2' }] },
    { ...finding, check: 'clock' },
    { ...finding, level: 'ok', hosts: [{ peer: 'c1', host: 'c1' }] } as const,
  ];
  const members = ['c1', 'c2', 'own'].map((peer) => member(peer, 'ok'));
  const rows = hostRows(members, [], { findings, self: 'own' });
  expect(rows.map((row) => `${row.host} ${stateText(row)}`)).toEqual([
    'c2 problem: writer',
    'own problem: clock',
    'c1 ok',
  ]);
});

test('returns one row per certificate, with hosts awaiting approval first and removed hosts last', () => {
  const members = [member('old', 'silent'), member('good', 'ok'), member('new', 'ok')];
  const list = [
    listed('old', 'removed'),
    listed('good', 'approved'),
    listed('new', 'waiting'),
    listed('unused', 'waiting', ''),
  ];
  expect(show(members, list)).toEqual([
    'new: waiting; now',
    'unused: waiting, offline; never',
    'good: ok; now',
    'old: removed; unknown',
  ]);
});

test('shows bans, unbans and new members even if the host list is stale', () => {
  const members = [{ ...member('bad', 'banned'), host: '' }, member('repaired', 'ok'), member('new', 'ok')];
  const list = [listed('bad', 'waiting'), listed('repaired', 'banned')];
  expect(show(members, list)).toEqual(['bad: banned; unknown', 'repaired: ok; now', 'new: ok; now']);
});
