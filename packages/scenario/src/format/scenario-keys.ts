import { choice } from '@quarry/runtime/schema';
import type { Schema } from '@quarry/runtime/schema';
import type * as s from './scenario.ts';
import {
  endSpan,
  flag,
  hostShare,
  imageCount,
  integer,
  lateSpan,
  linkRate,
  percent,
  positive,
  rate,
  size,
  span,
  text,
} from './value-schemas.ts';

export interface Key<T> {
  readonly schema: Schema<T>;
  /** The default value, as written in a scenario file. A key with neither `default` nor `absent` is required. */
  readonly default?: string | number | boolean;
  /** Documents what happens when the key is omitted. */
  readonly absent?: string;
  readonly doc: string;
}

/** The key definitions of one table. The mapped type ensures that every field of `T` has one. */
export type Keys<T> = { readonly [Name in keyof T]-?: Key<NonNullable<T[Name]>> };

export const topKeys: Keys<s.ScenarioTop> = {
  about: { schema: text, doc: 'One sentence that describes the storm.' },
  content: {
    schema: choice('random', 'ext4'),
    default: 'random',
    doc: 'Data in the images of a storm. "ext4": base images are compressed file systems, and guests have changed their snapshots.',
  },
  limit: {
    schema: lateSpan,
    absent: '20 T*, at least 60 s, after the last arrival or fault',
    doc: 'Maximum duration of the storm. After that it counts as hung.',
  },
};

const hosts: Keys<s.HostsTable> = {
  count: { schema: integer(1, 100_000), doc: 'Number of hosts. `--nodes` replaces it.' },
  link: { schema: linkRate, default: '1Gbit/s', doc: 'Speed of the link of a host, in each direction.' },
  diskWrite: {
    schema: rate,
    default: 'unlimited',
    doc: 'Write speed of the disk of a host. `--link` changes it only if it is written as "4x".',
  },
  dead: {
    schema: hostShare,
    absent: 'none',
    doc: 'Part of the hosts that die just before the start: the last ones. The other hosts make all requests.',
  },
};

const groups: Keys<s.GroupTable> = {
  hosts: { schema: hostShare, doc: 'Part of the hosts, chosen at random. A host is in one group at most.' },
  link: { schema: rate, doc: 'Speed of their link, in each direction.' },
};

const zones: Keys<s.ZonesTable> = {
  hostsPerZone: {
    schema: integer(1, 100_000),
    doc: 'Hosts in each zone. The last zone may be smaller.',
  },
  oversubscription: {
    schema: positive,
    default: 1,
    doc: 'The link of a zone has the speed of all its hosts together, divided by this number.',
  },
};

const origin: Keys<s.OriginTable> = {
  rate: { schema: rate, default: '1x', doc: 'Speed of the link of the store. Seeders and Glance share it.' },
  seeders: {
    schema: integer(0, 16),
    default: 1,
    doc: 'Number of seeders. They have every image from the start, unless it is "unread".',
  },
  isReadable: { schema: flag, default: false, doc: 'Whether nodes can read images from Glance.' },
  readDelay: { schema: span, default: '18ms', doc: 'Time until Glance sends the first byte of a read.' },
  budget: {
    schema: rate,
    default: 'unlimited',
    doc: 'Limit on data that leaves the store, for all hosts together. `--link` changes it only if it is written as "4x".',
  },
  budgetReads: {
    schema: integer(1, 100_000),
    absent: 'no limit',
    doc: 'Maximum number of reads from Glance at the same time.',
  },
  workers: {
    schema: integer(1, 100_000),
    absent: 'no limit',
    doc: 'Number of requests that Glance serves at the same time. A transfer holds its worker until it ends, and a request that waits for 60 s is reset. The simulator ignores it.',
  },
};

const images: Keys<s.ImagesTable> = {
  name: { schema: text, doc: 'Name of this set of images.' },
  count: { schema: imageCount, default: 1, doc: 'Number of images. "perHost": one for each host.' },
  size: { schema: size, doc: 'Size of each image.' },
  maxSize: {
    schema: size,
    absent: 'all have `size`',
    doc: 'Sizes are chosen at random between `size` and this, evenly on a logarithmic scale.',
  },
  base: {
    schema: text,
    absent: 'nothing is shared',
    doc: 'Name of an earlier set. Each image shares data with one of its images, chosen at random.',
  },
  common: {
    schema: percent,
    absent: 'must stand with `base`, and only there',
    doc: 'Part of the image that it shares with its base.',
  },
  state: {
    schema: choice('seeded', 'shelved', 'unread'),
    default: 'seeded',
    doc: '"seeded": the seeders have read the images. "shelved": for each image, a host that does not unshelve it has shelved it, and keeps the part that the base lacks. "unread": only Glance has the images.',
  },
};

const wave = (what: string): Keys<s.WaveTable> => ({
  images: { schema: text, doc: `Name of the set of images that are ${what}.` },
  choose: {
    schema: choice('first', 'own', 'each', 'uniform', 'zipf'),
    default: 'first',
    doc: '"first": always the first image of the set. "own": the n-th image for the n-th host. "each": one after the other. "uniform": at random. "zipf": at random, the n-th image with weight 1 / n.',
  },
  count: {
    schema: integer(1, 1_000_000),
    absent: 'one for each host',
    doc: 'Number of requests. Hosts take turns, in a random order.',
  },
  hosts: { schema: integer(1, 100_000), absent: 'all', doc: 'Number of hosts that make the requests: the first ones.' },
  at: { schema: span, default: '0s', doc: 'Time of the first request.' },
  over: { schema: span, default: '0s', doc: 'Time between the first and the last request. 0: all at once.' },
  arrival: {
    schema: choice('uniform', 'poisson'),
    default: 'uniform',
    doc: '"uniform": at random times. "poisson": with exponential gaps of `over` divided by `count` on average.',
  },
});

const cached: Keys<s.CachedTable> = {
  images: { schema: text, doc: 'Name of the set of images.' },
  where: {
    schema: choice('everywhere', 'scattered'),
    doc: '"everywhere": on each host. "scattered": each segment on `copies` random hosts.',
  },
  copies: { schema: integer(1, 1000), default: 1, doc: 'Number of copies.' },
};

/** The tables of a scenario file, in the order in which the reference page lists them. */
export const tables = {
  hosts: { keys: hosts, isList: false, isRequired: true, doc: 'The hosts and their links.' },
  groups: { keys: groups, isList: true, isRequired: false, doc: 'Hosts with another link speed.' },
  zones: { keys: zones, isList: false, isRequired: false, doc: 'Racks. Without this table all hosts are in one zone.' },
  origin: { keys: origin, isList: false, isRequired: false, doc: 'The store. It is outside of all zones.' },
  images: { keys: images, isList: true, isRequired: true, doc: 'Sets of images.' },
  unshelves: { keys: wave('unshelved'), isList: true, isRequired: true, doc: 'Downloads.' },
  shelves: {
    keys: wave('shelved'),
    isList: true,
    isRequired: false,
    doc: 'Uploads. The host has the whole image from then on.',
  },
  cached: { keys: cached, isList: true, isRequired: false, doc: 'Data that hosts have at the start.' },
} satisfies Record<string, TableKeys> as Tables;

export interface TableKeys<T = Record<string, unknown>> {
  readonly keys: Keys<T>;
  readonly isList: boolean;
  readonly isRequired: boolean;
  readonly doc: string;
}

interface Tables {
  readonly hosts: TableKeys<s.HostsTable>;
  readonly groups: TableKeys<s.GroupTable>;
  readonly zones: TableKeys<s.ZonesTable>;
  readonly origin: TableKeys<s.OriginTable>;
  readonly images: TableKeys<s.ImagesTable>;
  readonly unshelves: TableKeys<s.WaveTable>;
  readonly shelves: TableKeys<s.WaveTable>;
  readonly cached: TableKeys<s.CachedTable>;
}

const faultHosts: Keys<s.StallTable>['hosts'] = {
  schema: hostShare,
  doc: 'Part of the hosts, chosen at random. No host is killed twice.',
};
const at: Keys<s.StallTable>['at'] = { schema: lateSpan, default: '0s', doc: 'Start of the fault.' };
const until: Keys<s.StallTable>['until'] = { schema: endSpan, default: 'forever', doc: 'End of the fault.' };
const stall: Keys<s.StallTable> = { hosts: faultHosts, at, until };
const factor: Keys<s.SlowTable>['factor'] = {
  schema: positive,
  doc: 'Remaining speed: 0.25 is a quarter.',
};

export interface FaultKeys<T> {
  readonly keys: Keys<T>;
  readonly doc: string;
}

interface AllFaults {
  readonly kill: FaultKeys<s.KillTable>;
  readonly stall: FaultKeys<s.StallTable>;
  readonly slowLink: FaultKeys<s.SlowTable>;
  readonly slowCpu: FaultKeys<s.SlowTable>;
  readonly lie: FaultKeys<s.LieTable>;
  readonly partition: FaultKeys<s.StallTable>;
  readonly seedersLeave: FaultKeys<s.SeedersLeaveTable>;
  readonly originFails: FaultKeys<s.OriginFailsTable>;
}

/** The keys of a `[[faults]]` table, for each value of `kind`. */
export const faults: AllFaults = {
  kill: {
    doc: 'Hosts stop.',
    keys: {
      hosts: faultHosts,
      at,
      over: { schema: lateSpan, default: '0s', doc: 'The hosts stop at random times within this span.' },
      restartAfter: { schema: lateSpan, absent: 'they do not restart', doc: 'Time until a host restarts.' },
      tornChunks: {
        schema: integer(0, 4096),
        default: 0,
        doc: 'Number of chunks that a host loses: those that it wrote last.',
      },
    },
  },
  stall: { doc: 'Hosts freeze. Their connections stay open.', keys: stall },
  slowLink: { doc: 'Links of hosts become slow.', keys: { ...stall, factor } },
  slowCpu: { doc: 'Processors of hosts become slow: messages and checks take longer.', keys: { ...stall, factor } },
  lie: {
    doc: 'Hosts send wrong data.',
    keys: {
      hosts: faultHosts,
      at,
      lie: {
        schema: choice('badChunks', 'falseHaves', 'silent'),
        doc: '"badChunks": chunks have wrong data. "falseHaves": hosts announce data that they do not have. "silent": they also do not answer requests.',
      },
    },
  },
  partition: { doc: 'These hosts cannot reach the store and the other hosts.', keys: stall },
  seedersLeave: {
    doc: 'All seeders stop.',
    keys: {
      at,
      isOrderly: {
        schema: flag,
        default: false,
        doc: 'Whether a seeder first sends the data that only it has.',
      },
    },
  },
  originFails: {
    doc: 'Reads from Glance fail.',
    keys: {
      at,
      until,
      how: {
        schema: choice('errors', 'hangs', 'truncates'),
        doc: 'Glance refuses reads, never answers, or stops half-way.',
      },
    },
  },
};
