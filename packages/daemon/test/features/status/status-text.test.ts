import { savingsOf } from '@quarry/summaries';
import { expect, test } from 'vitest';
import { statusLine, statusText } from '../../../src/features/status/status-text.ts';
import type { StatusReport } from '../../../src/features/status/status-text.ts';
import type { DaemonStatus } from '../../../src/common/call-types.ts';
import { shelvedFindings, summarizeReadiness } from '../../../src/common/unready-reasons.ts';
import { forecastOf, readinessOf } from '../../support/forecasts.ts';
import { memberOf } from '../../support/member.ts';

const GIB = 2 ** 30;
const MIB = 2 ** 20;
const none = { local: 0, peer: 0, seeder: 0, origin: 0 };
const traffic = { sentBytes: 0, receivedBytes: 0 };
const midnightMs = new Date(2026, 11, 24).getTime();
const ownId = `12D3KooW${'a'.repeat(44)}`;
const otherId = `12D3KooW${'b'.repeat(44)}`;

/** A node that has just started. */
const newNode: DaemonStatus = {
  versions: [],
  lazyFiles: [],
  lazyReaders: { open: [], unserved: [], failed: [] },
  lazyHosts: [],
  outages: [],
  version: '0.1.0',
  host: 'compute-07',
  nodeId: ownId,
  role: 'node',
  zone: 'rack-2',
  uptimeMs: 90_000,
  activity: { downloads: [], reads: [], sentBytesPerSecond: 0, receivedBytesPerSecond: 0, originBytesPerSecond: 0 },
  today: { sinceMs: midnightMs, images: 0, failed: 0, bytesBySource: none },
  warnings: [],
  addresses: [`/ip4/10.0.0.7/tcp/4747/p2p/${ownId}`],
  digest: 'native, blake3-napi',
  origin: 'none',
  skipped: [],
  cache: {
    directory: '/var/lib/quarry/cache',
    packs: 0,
    presentBytes: 0,
    cachedBytes: 0,
    maxBytes: 100 * GIB,
    pinnedPacks: 0,
  },
  memory: { rssBytes: 150 * MIB },
  members: 3,
  crossZone: traffic,
  offenders: [],
  network: {
    bulkAddresses: ['/tcp/4748'],
    bulkConnections: 2,
    bulkFallbacks: 0,
    bulkRefused: 0,
    bulk: traffic,
    libp2p: traffic,
  },
  originBudget: undefined,
  limits: { uploadBytesPerSecond: null, downloadBytesPerSecond: null, originBytesPerSecond: null, originReads: null },
  control: { isPaused: false, isDraining: false, clusterBudget: null },
  leaving: undefined,
  peers: 1,
  swarm: { members: [{ ...memberOf(otherId, 'store', 'seeder'), host: 'storage-1' }], peers: [], banned: [] },
  tracker: { peer: otherId, host: 'storage-1', isFallback: false },
};
const healthy: StatusReport['health'] = { level: 'ok', findings: [] };
const textOf = (status: DaemonStatus, health: StatusReport['health'] = healthy, isVerbose = false): string =>
  statusText({ status, health }, { isVerbose });

test('renders the status of a healthy new node', () => {
  expect(textOf(newNode)).toBe(`\
compute-07 is healthy. Node in zone rack-2, up for 90.0 s, with 2 other hosts.

Now        no downloads
Today      no images downloaded yet
Tracker    storage-1
Versions   0.1.0 on all 2 hosts
Problems   none
Console    run "quarry console" to open it in a browser

Run "quarry status --verbose" to see addresses, limits and the other hosts.`);
});

const busyNode: DaemonStatus = {
  ...newNode,
  activity: {
    ...newNode.activity,
    downloads: [
      {
        fetch: '1',
        image: '6f1c2a4e-0000-4000-8000-000000000000',
        name: 'debian-12',
        node: ownId,
        zone: 'rack-2',
        via: 'gateway',
        beganAtMs: 0,
        doneBytes: 1.25 * GIB,
        totalBytes: 2.5 * GIB,
        bytesBySource: none,
        bytesPerSecond: 128 * MIB,
        etaMs: 10_000,
      },
    ],
    sentBytesPerSecond: 20 * MIB,
  },
  today: {
    sinceMs: midnightMs,
    images: 9,
    failed: 1,
    bytesBySource: { local: 50 * GIB, peer: 30 * GIB, seeder: 2 * GIB, origin: GIB },
  },
};

test('renders the status of a node with an active download', () => {
  expect(textOf(busyNode)).toBe(`\
compute-07 is healthy. Node in zone rack-2, up for 90.0 s, with 2 other hosts.

Now        downloading 1 image at 128.0 MiB/s, sending 20.0 MiB/s to other hosts
           debian-12 [##########----------]  50% of 2.50 GiB, 10.0 s left
Today      9 images downloaded, 83.0 GiB: 50.0 GiB from the local cache, 30.0 GiB from other hosts,
           2.00 GiB from the seeder, 1.00 GiB from Glance
           1 download failed: run "quarry explain" to list them
Tracker    storage-1
Versions   0.1.0 on all 2 hosts
Problems   none
Console    run "quarry console" to open it in a browser

Run "quarry status --verbose" to see addresses, limits and the other hosts.`);
  expect(statusLine({ status: busyNode, health: healthy })).toBe(
    'compute-07 is healthy. Now: downloading 1 image at 128.0 MiB/s, sending 20.0 MiB/s to other hosts',
  );
});

test('lists the downloads that are waiting for a seeder separately', () => {
  const { downloads } = busyNode.activity;
  const waiting = downloads.map((one) => ({ ...one, name: 'web-shelved', bytesPerSecond: 0, isAwaitingSeeder: true }));
  expect(textOf({ ...newNode, activity: { ...newNode.activity, downloads: [...downloads, ...waiting] } })).toContain(`\
Now        downloading 1 image at 128.0 MiB/s, 1 download waiting for a seeder
           debian-12   [##########----------]  50% of 2.50 GiB, 10.0 s left
           web-shelved waiting for a seeder
`);
});

test('renders the status of a seeder that is reading an image', () => {
  const seeder: DaemonStatus = {
    ...newNode,
    host: 'storage-1',
    role: 'seeder',
    zone: 'store',
    uptimeMs: 3 * 3_600_000,
    origin: 'glance',
    activity: {
      ...newNode.activity,
      reads: [{ image: 'x', name: 'ubuntu-24.04', doneBytes: GIB / 4, totalBytes: GIB }],
      sentBytesPerSecond: 900 * MIB,
    },
  };
  const savings = {
    today: savingsOf({ requestedBytes: 100 * GIB, sentBytes: 120 * GIB }),
    week: savingsOf({ requestedBytes: 800 * GIB, sentBytes: 200 * GIB }),
  };
  expect(statusText({ status: seeder, savings, health: { level: 'ok', findings: [] } }, { isVerbose: false })).toBe(`\
storage-1 is healthy. Seeder in zone store, up for 3.0 h, with 2 other hosts.

Now        reading 1 image from Glance, sending 900.0 MiB/s to other hosts
           ubuntu-24.04 [#####---------------]  25% of 1.00 GiB
Today      Nova requested 100.0 GiB, and the store sent 120.0 GiB: 20.0 GiB extra
Week       Nova requested 800.0 GiB, and the store sent 200.0 GiB: 600.0 GiB saved (75%)
Tracker    storage-1
Versions   0.1.0 on all 2 hosts
Problems   none
Console    run "quarry console" to open it in a browser

Run "quarry status --verbose" to see addresses, limits and the other hosts.`);
});

test('lists errors before warnings, each with its advice', () => {
  const health: StatusReport['health'] = {
    level: 'error',
    findings: [
      { check: 'clock', level: 'ok', message: 'the clock is in sync', advice: '' },
      { check: 'zone', level: 'warning', message: 'no other host is in zone "rack-2"', advice: 'Check node.zone.' },
      { check: 'disk-space', level: 'error', message: 'the disk is full', advice: 'Run "quarry gc --max SIZE".' },
    ],
  };
  expect(textOf(newNode, health)).toBe(`\
compute-07 has 1 error and 1 warning. Node in zone rack-2, up for 90.0 s, with 2 other hosts.

Now        no downloads
Today      no images downloaded yet
Tracker    storage-1
Versions   0.1.0 on all 2 hosts
Problems   ERROR: the disk is full
             Run "quarry gc --max SIZE".
           warning: no other host is in zone "rack-2"
             Check node.zone.
Console    run "quarry console" to open it in a browser

Run "quarry status --verbose" to see addresses, limits and the other hosts.`);
});

test('lists all hosts that share a problem only with --verbose', () => {
  const hosts = Array.from({ length: 11 }, (_, index) => ({ peer: '', host: `c${index}` }));
  const finding = { check: 'hosts', level: 'warning', message: 'many report: it broke', advice: '', hosts } as const;
  const health = { level: 'warning', findings: [finding] } as const;
  expect(textOf(newNode, health)).toContain('"quarry status --verbose" lists all of these hosts');
  expect(textOf(newNode, health, true)).toContain('All hosts: c0, c1, c2, c3, c4, c5, c6, c7, c8, c9, c10\n');
});

test('does not promise fast unshelves while a host cannot deliver them', () => {
  const readiness = summarizeReadiness({ ...readinessOf([forecastOf()]), slowHosts: [{ peer: '', host: 'c2' }] });
  const text = textOf({ ...newNode, readiness });
  expect(text).toContain('1 of 1 snapshot is ready, but unshelves on c2 will be slow');
  expect(text).not.toContain('can be unshelved');
});

test.for([
  [null, 'none yet'],
  [{ peer: ownId, host: 'compute-07', isFallback: false }, 'this host\n'],
  [{ peer: otherId, host: 'compute-09', isFallback: true }, 'compute-09 (fallback until a seeder is reachable)'],
] as const)('shows which host is the tracker: %j', ([tracker, text]) => {
  expect(textOf({ ...newNode, tracker })).toContain(`Tracker    ${text}`);
});

test('shows peer IDs and addresses only with --verbose', () => {
  expect(textOf(newNode)).not.toContain('12D3');
  const text = textOf(newNode, healthy, true);
  for (const displayed of [ownId, otherId, '/ip4/10.0.0.7/tcp/4747', 'storage-1', 'Glance: unlimited'])
    expect(text).toContain(displayed);
});

test('wraps the default status output at 100 columns', () => {
  const finding = {
    check: 'long',
    level: 'warning',
    message: 'a long warning '.repeat(30).trim(),
    advice: '',
  } as const;
  for (const line of textOf(busyNode, { level: 'warning', findings: [finding] }).split('\n'))
    expect(line.length).toBeLessThanOrEqual(100);
});

test('a seeder whose hosts are full warns once, and lists each unready reason with its fix', () => {
  const readiness = summarizeReadiness({
    ...readinessOf([
      ...Array.from({ length: 240 }, () => forecastOf()),
      ...Array.from({ length: 48 }, () => forecastOf({ reason: 'no-capacity', missingCacheBytes: 25 * GIB })),
      ...Array.from({ length: 12 }, () => forecastOf({ reason: 'replicating' })),
      ...Array.from({ length: 100 }, () => forecastOf({ reason: 'old' }, { isRecent: false })),
    ]),
    backgroundReads: { bytes: 310 * GIB, bytesPerSecond: 50 * MIB },
  });
  const health = { level: 'warning', findings: shelvedFindings(readiness.reasons) } as const;
  expect(textOf({ ...newNode, host: 'storage-2', role: 'seeder', readiness }, health)).toMatchInlineSnapshot(`
    "storage-2 is running, with 1 warning. Seeder in zone rack-2, up for 90.0 s, with 2 other hosts.

    Now        waiting for requests
    Today      the savings are unknown, because the tracker has not provided the hosts' totals
    Shelved    240 of 400 snapshots can be unshelved without reading from the Glance store. The others
               would read 3.13 TiB
               Recent snapshots that are ready: 240 of 300
               48 no-capacity (960.0 GiB): No eligible host has enough capacity for a replica.
                 Add 1.17 TiB of cache: increase cache.maxBytes on the compute hosts, and check their
                 free disk space and pins.maxBytes. Alternatively, lower pins.recentMs on the seeders.
               100 old (1.95 TiB): No new replicas are created for snapshots older than pins.recentMs.
                 If you expect the instance to be unshelved, run "quarry prefetch IMAGE --hosts HOST".
               12 replicating (240.0 GiB): Replication is in progress or queued.
                 Wait for it to finish. "quarry pin" shows the progress. Reads from the Glance store are
                 limited by watch.hours and watch.bytesPerSecond.
               Background reads from Glance: 310.0 GiB since startup, currently 50.0 MiB/s
    Tracker    storage-1
    Versions   0.1.0 on all 2 hosts
    Problems   warning: 48 recent shelved snapshots cannot become ready: 48 no-capacity
                 "quarry shelved" lists the snapshots and the fix for each reason.
    Console    run "quarry console" to open it in a browser

    Run "quarry status --verbose" to see addresses, limits and the other hosts."
  `);
});
