import { createSeededRandom } from '@quarry/runtime';
import type { Random } from '@quarry/runtime';
import type {
  AuditEntry,
  ClusterSummary,
  Caller,
  DownloadExplanation,
  DownloadSummary,
  HealthSummary,
  HostProgress,
  ImageDistribution,
  ImageListing,
  Limits,
  ListedHost,
  MemberSummary,
  Overview,
  RunningSummary,
  WithHost,
} from '@quarry/summaries';

/** Deterministic sample summaries of a fictional cluster. */
export const SAMPLE_AT_MS: number = Date.UTC(2026, 10, 23, 9, 30);

const GIB = 1024 ** 3;
const MIB = 1024 ** 2;

function samplePeer(index: number): string {
  const random = createSeededRandom(index + 1);
  const letters = Buffer.from(random.bytes(30)).toString('base64url').replaceAll(/[-_]/g, 'x');
  return `12D3KooW${letters}${String(index).padStart(4, '0')}`;
}

function sampleHost(index: number): string {
  return `10.20.${Math.floor(index / 250)}.${(index % 250) + 1}`;
}

/** Generates an image ID in Glance's UUID format. */
function sampleImage(random: Random): string {
  const hex = Buffer.from(random.bytes(16)).toString('hex');
  return [hex.slice(0, 8), hex.slice(8, 12), `4${hex.slice(13, 16)}`, `a${hex.slice(17, 20)}`, hex.slice(20)].join('-');
}

export function sampleCluster(count: number, zones: number): ClusterSummary {
  const random = createSeededRandom(7);
  const odd: readonly Exclude<MemberSummary['state'], 'passthrough'>[] = ['draining', 'paused', 'silent', 'banned'];
  const members = Array.from({ length: count }, (_, index): MemberSummary => {
    const isSeeder = index < zones;
    const state = !isSeeder && random.next() < 0.04 ? (odd[Math.floor(random.next() * odd.length)] ?? 'ok') : 'ok';
    const maxBytes = 400 * GIB;
    return {
      peer: samplePeer(index),
      host: sampleHost(index),
      zone: `rack-${String((index % zones) + 1).padStart(2, '0')}`,
      role: isSeeder ? 'seeder' : 'node',
      state,
      stats:
        state !== 'silent' && state !== 'banned'
          ? {
              state,
              version: '0.1.0',
              atMs: SAMPLE_AT_MS,
              presentBytes: Math.round(maxBytes * random.next()),
              maxBytes,
              sentBytesPerSecond: random.next() * 90 * MIB,
              receivedBytesPerSecond: random.next() * 110 * MIB,
              originBytesPerSecond: 0,
              fetches: random.next() < 0.3 ? Math.ceil(random.next() * 3) : 0,
              rssBytes: (70 + random.next() * 60) * MIB,
            }
          : null,
    };
  });
  return { self: members[0]?.peer ?? '', tracker: members[0]?.peer ?? null, members };
}

/** Builds a host list in which the last member is awaiting approval. */
export function sampleHostList({ members }: ClusterSummary): readonly ListedHost[] {
  return members.map(({ peer, host, role, zone, stats }, index): ListedHost => {
    const isWaiting = index === members.length - 1;
    return {
      peer,
      name: host,
      role,
      zone,
      state: isWaiting ? 'waiting' : 'approved',
      group: isWaiting ? null : 'default',
      hasClusterKey: role === 'seeder',
      address: host,
      version: '0.1.0',
      isConnected: stats !== null,
      lastContactMs: SAMPLE_AT_MS,
      keptBytes: stats && stats.presentBytes / 4,
    };
  });
}

/**
 * Builds a storm that has been running for a minute, in which `compute-0` is the slowest host. With a count of 0, the
 * cluster has no activity yet.
 */
export function sampleOverview(count: number): Overview {
  const random = createSeededRandom(3);
  const samples = (bytes: number): number[] =>
    Array.from({ length: 900 }, (_, second) => (count > 0 && second >= 840 ? bytes * (0.8 + 0.4 * random.next()) : 0));
  const hosts = Array.from({ length: count }, (_, index): HostProgress => {
    const part = index === 0 ? 0.2 : Math.min(1, 0.4 + 0.7 * random.next());
    const [local, seeder] = [0.3 * random.next(), 0.2 * random.next() ** 3];
    const bytes = part * 6 * GIB;
    return {
      host: `compute-${index}`,
      zone: `rack-0${(index % 8) + 1}`,
      downloads: { running: part < 1 ? 3 : 0, done: part < 1 ? 0 : 3, failed: 0 },
      totalBytes: 6 * GIB,
      bytesBySource: {
        local: bytes * local,
        peer: bytes * (0.98 - local - seeder),
        seeder: bytes * seeder,
        origin: bytes * 0.02,
      },
      elapsedMs: part < 1 ? 60_000 : 40_000 + 20_000 * random.next(),
      etaMs: (60_000 * (1 - part)) / part,
      cause: index === 0 ? 'slow disk on this host' : 'slow network link on this host',
      bottleneck: 'other',
    };
  });
  const saved = (bytes: number) => ({ requestedBytes: 10 * bytes, sentBytes: bytes, savedBytes: 9 * bytes });
  return {
    atMs: SAMPLE_AT_MS,
    store: {
      everyMs: 1000,
      sentBytes: samples(40 * MIB),
      deliveredBytes: samples(400 * MIB),
      limitBytesPerSecond: 100 * MIB,
      linkBytesPerSecond: 1250e6,
    },
    savings: { today: saved(count * GIB), week: saved(5 * count * GIB) },
    hosts,
  };
}

export function sampleImages(count: number): readonly ImageListing[] {
  const random = createSeededRandom(11);
  return Array.from({ length: count }, (_, index): ImageListing => {
    const isPublic = index % 9 === 0;
    const image = sampleImage(random);
    return {
      image,
      name: isPublic ? `debian-13-generic-${index}` : image,
      imageBytes: Math.round((1 + 39 * random.next()) * GIB),
      dedupScope: isPublic
        ? 'public'
        : `project:${Buffer.from(createSeededRandom(index % 17).bytes(16)).toString('hex')}`,
      publisher: samplePeer(0),
      isTrusted: index % 41 !== 40,
      isPinned: isPublic,
      ...(index % 13 === 12 ? {} : { localBytes: Math.round(GIB * random.next()) }),
      perDay: 60 * random.next() ** 6,
    };
  });
}

/** Public images are cached on most hosts and others on two. The first 30 public images are prefetched. */
export function sampleDistribution({ members }: ClusterSummary, listed: readonly ImageListing[]): ImageDistribution {
  const hosts = members
    .filter(({ role }) => role === 'node')
    .map(
      ({ host, zone, state }) => ({ name: host, zone, state: state === 'silent' ? 'offline' : 'reporting' }) as const,
    );
  const reporting = hosts.flatMap(({ state }, index) => (state === 'reporting' ? index : []));
  const images = listed.slice(0, 3500).map(({ image, dedupScope }, index) => {
    if (dedupScope !== 'public' || index >= 270)
      return { image, cachedOn: reporting.slice(index % 50, (index % 50) + 2) };
    const unfinished = index < 27 ? reporting.slice(0, 2) : [];
    const cachedOn = reporting.slice(unfinished.length);
    const prefetch = {
      pinnedOn: reporting,
      completeHosts: cachedOn.length,
      failures: index === 0 ? unfinished.map((host) => ({ host, reason: 'no space left on device' })) : [],
      percent: unfinished.length > 0 ? 98 : 100,
      firstExpiryMs: SAMPLE_AT_MS + 86_400_000,
      lastExpiryMs: SAMPLE_AT_MS + 7 * 86_400_000,
    };
    return { image, cachedOn, prefetch };
  });
  return { atMs: SAMPLE_AT_MS, hosts, images };
}

export function sampleTransfers(count: number, atMs: number = SAMPLE_AT_MS): readonly WithHost<RunningSummary>[] {
  const random = createSeededRandom(5);
  return Array.from({ length: count }, (_, index): WithHost<RunningSummary> => {
    const totalBytes = index % 7 === 6 ? null : Math.round((2 + 18 * random.next()) * GIB);
    const doneBytes = Math.round((totalBytes ?? 5 * GIB) * random.next());
    const [local, peer, seeder] = [random.next(), 3 * random.next(), random.next()];
    const sum = local + peer + seeder + 0.3;
    const rate = (20 + 90 * random.next()) * MIB;
    return {
      fetch: `fetch-${index}`,
      image: sampleImage(random),
      node: samplePeer(index + 3),
      host: sampleHost(index + 3),
      zone: `rack-${String((index % 8) + 1).padStart(2, '0')}`,
      via: index % 3 === 0 ? 'file' : 'gateway',
      beganAtMs: atMs - Math.round(90_000 * random.next()),
      doneBytes,
      totalBytes,
      bytesBySource: {
        local: Math.round((doneBytes * local) / sum),
        peer: Math.round((doneBytes * peer) / sum),
        seeder: Math.round((doneBytes * seeder) / sum),
        origin: Math.round((doneBytes * 0.3) / sum),
      },
      bytesPerSecond: rate,
      etaMs: totalBytes === null ? null : ((totalBytes - doneBytes) / rate) * 1000,
    };
  });
}

export function sampleFetches(count: number): readonly WithHost<DownloadSummary>[] {
  const random = createSeededRandom(17);
  const causes = [
    'waiting for the seeder',
    'slow disk on this host',
    'slow network link on this host',
    `corrupt data from ${samplePeer(77)}`,
    'no bottleneck',
  ];
  return Array.from({ length: count }, (_, index): WithHost<DownloadSummary> => {
    const isOk = index % 19 !== 5;
    const imageBytes = Math.round((2 + 18 * random.next()) * GIB);
    return {
      fetch: `fetch-${index}`,
      image: sampleImage(random),
      node: samplePeer(index % 40),
      host: sampleHost(index % 40),
      zone: `rack-${String((index % 8) + 1).padStart(2, '0')}`,
      via: 'gateway',
      beganAtMs: SAMPLE_AT_MS - index * 47_000,
      durationMs: 4000 + 90_000 * random.next() ** 3,
      isOk,
      error: isOk ? null : 'SWARM_STALLED',
      imageBytes,
      bytesBySource: {
        local: imageBytes * 0.3,
        peer: imageBytes * 0.5,
        seeder: imageBytes * 0.15,
        origin: imageBytes * 0.05,
      },
      cause: causes[index % causes.length] ?? '',
    };
  });
}

export function sampleExplanation(fetch: DownloadSummary): DownloadExplanation {
  const { durationMs } = fetch;
  const part = (of: number): number => Math.round(durationMs * of);
  return {
    ...fetch,
    words: [
      `${fetch.image} (8.5 GiB) was downloaded to ${fetch.node} in ${(durationMs / 1000).toFixed(2)} s. Main cause of the duration: slow host ${samplePeer(4)}.`,
      'Sources: 2.6 GiB from its own disk, 4.3 GiB from other hosts, 1.3 GiB from seeders, 435.2 MiB from Glance.',
      `The last piece came from ${samplePeer(4)}: requested after 3.94 s, first byte after 3.97 s, complete after 4.01 s, on disk after 4.02 s.`,
    ],
    waits: [
      { cause: `slow host ${samplePeer(4)}`, ms: part(0.52) },
      { cause: 'waiting for the seeder', ms: part(0.33) },
      { cause: 'slow disk on this host', ms: part(0.11) },
      { cause: 'connecting and locating the image', ms: part(0.04) },
    ],
    timeline: [
      { fromMs: 0, toMs: part(0.02), what: 'finding', from: null, bytes: 0 },
      { fromMs: part(0.02), toMs: part(0.35), what: 'from peers', from: samplePeer(4), bytes: 5 * GIB },
      { fromMs: part(0.35), toMs: part(0.87), what: 'waiting for the origin', from: null, bytes: 0 },
      { fromMs: part(0.87), toMs: part(0.96), what: 'from the origin', from: null, bytes: GIB },
      { fromMs: part(0.96), toMs: durationMs, what: 'writing the rest', from: null, bytes: 0 },
    ],
  };
}

export const sampleHealth: HealthSummary = {
  level: 'error',
  findings: [
    { check: 'clock', level: 'ok', message: "The clock is within 12 ms of the other members' clocks.", advice: '' },
    {
      check: 'disk-space',
      level: 'warning',
      message: 'The cache uses 92% of its file system.',
      advice: 'Lower cache.maxBytes, or move the cache to a dedicated file system.',
    },
    {
      check: 'glance',
      level: 'error',
      message: 'Glance at https://glance.example:9292 has not responded for 4 min.',
      advice: 'Check that Glance is running and reachable from this host.',
    },
    { check: 'members', level: 'ok', message: '1,000 members are known, of which 24 are connected.', advice: '' },
  ],
};

export const sampleLimits: Limits = {
  uploadBytesPerSecond: null,
  downloadBytesPerSecond: 200 * MIB,
  originBytesPerSecond: 100 * MIB,
  originReads: 8,
};

const who: Caller = { via: 'console', name: 'alice', role: 'control' };

export const sampleAudit: readonly AuditEntry[] = [
  {
    at: '2026-11-23T09:02:11.000Z',
    change: 1,
    phase: 'asked',
    action: 'limits',
    who,
    what: { originBytesPerSecond: 1e8 },
  },
  {
    at: '2026-11-23T09:02:11.020Z',
    change: 1,
    phase: 'done',
    action: 'limits',
    who,
    what: { originBytesPerSecond: 1e8 },
    before: { originBytesPerSecond: 5e7, originReads: 8 },
    after: { originBytesPerSecond: 1e8, originReads: 8 },
  },
  { at: '2026-11-23T09:11:40.000Z', change: 2, phase: 'asked', action: 'purge', who, what: { what: 'base' } },
  {
    at: '2026-11-23T09:11:40.100Z',
    change: 2,
    phase: 'failed',
    action: 'purge',
    who: { via: 'socket', ownerUid: 0, claimedUser: 'root' },
    what: { what: 'base' },
    error: { code: 'DAEMON_IMAGE_NOT_FOUND', message: 'the image "base" is unknown on this node' },
  },
];
