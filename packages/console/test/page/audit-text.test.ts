import { formatBytes, formatDuration } from '@quarry/runtime';
import { auditCaller, auditDetails, auditFailure, withoutAnsweredRequests } from '@quarry/summaries';
import type { AuditEntry, AuditStyle } from '@quarry/summaries';
import { expect, test } from 'vitest';

const peer = `12D3KooW${'a'.repeat(44)}`;
const image = '4bc87fbd-1111-4222-a333-444444444444';
const style: AuditStyle = {
  host: (id) => (id === peer ? 'c2' : id),
  image: (id) => (id === image ? 'web' : id),
  bytes: formatBytes,
  duration: formatDuration,
};
const done: AuditEntry = {
  at: '2026-11-23T09:02:11.000Z',
  change: 1,
  phase: 'done',
  action: '',
  who: { via: 'swarm', peer },
  what: {},
};
const limits = { uploadBytesPerSecond: null, originBytesPerSecond: 2 ** 20, originReads: 8 };
const state = { isPaused: false, isDraining: false, clusterBudget: { bytesPerSecond: 1e6, reads: null } };

test.for<[string, Partial<AuditEntry>]>([
  [
    'cluster-wide; read rate from Glance: 1.00 MiB/s → unlimited; not confirmed by: c2',
    {
      what: { originBytesPerSecond: null, isClusterWide: true },
      before: limits,
      after: { ...limits, originBytesPerSecond: null, cluster: { confirmed: [], unconfirmed: [peer] } },
    },
  ],
  [
    'set the limits; read rate from Glance: 1.00 MiB/s → 1.00 MiB/s; concurrent reads from Glance: 8 → 4',
    {
      what: { kind: 'budget', budget: { bytesPerSecond: 2 ** 20, reads: 4 } },
      before: { limits, bans: 0 },
      after: { limits: { ...limits, originReads: 4 }, bans: 0 },
    },
  ],
  [`upload rate: 2.00 MiB/s; on host: c2 (${peer})`, { what: { uploadBytesPerSecond: 2 ** 21, node: peer } }],
  ['paused: no → yes', { before: state, after: { ...state, isPaused: true } }],
  [`host: c2 (${peer}); reason: broken disk`, { what: { peer, reason: 'broken disk' } }],
  ['host: c2; was banned for: theft', { action: 'unban', what: { peer: 'c2' }, before: { peer, reason: 'theft' } }],
  [`web (${image})`, { what: { what: image, isClusterWide: false } }],
  ['cache size: 1.00 KiB', { what: { maxBytes: 1024 } }],
  [
    'images: web; hosts: c2; replicas per zone: 2; lifetime: 3.0 h',
    { what: { images: [image], nodes: [peer], zones: [], replicasPerZone: 2, lifeMs: 10_800_000, watch: true } },
  ],
  [
    `images: web; hosts: ${'c2, '.repeat(9)}c2 and 63 more; the rest of the request was too long to record`,
    { what: `${JSON.stringify({ images: [image], nodes: Array(100).fill(peer) }).slice(0, 4096)}…` },
  ],
  [`c9 (${peer}) joined from 10.0.0.9`, { action: 'join', what: { host: 'c9', peer, address: '10.0.0.9' } }],
  ['', { action: 'join', what: null, before: null }],
])('describes an audit entry as "%s"', ([text, entry]) => {
  expect(auditDetails({ ...done, ...entry }, style)).toBe(text);
});

test('names the hosts in callers and errors', () => {
  expect(auditCaller({ via: 'swarm', peer, for: 'alice in the console' }, style)).toBe(
    'host c2, for alice in the console',
  );
  expect(auditFailure({ ...done, error: { code: 'CONTROL_LOST', message: `cannot reach ${peer}` } }, style)).toBe(
    'cannot reach c2',
  );
});

test('lists a request only until it has a result', () => {
  const pending = { ...done, phase: 'asked', change: 2 } as const;
  expect(withoutAnsweredRequests([{ ...done, phase: 'asked' }, pending, done])).toEqual([pending, done]);
});
