import { choice } from '@quarry/runtime/schema';
import type { Schema } from '@quarry/runtime/schema';
import type * as s from './scenario.ts';
import {
  duration,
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
  about: { schema: text, absent: 'none', doc: 'One-sentence description of the scenario.' },
  content: {
    schema: choice('random', 'ext4'),
    default: 'random',
    doc: 'Image contents. With "ext4", base images are compressed file systems, and snapshots contain changes made by a guest.',
  },
  limit: {
    schema: lateSpan,
    absent: '20 T* (at least 60 s, and longer for slow CPUs or disks) after the last request or fault',
    doc: 'Time limit. A run that takes longer is considered hung.',
  },
};

const hosts: Keys<s.HostsTable> = {
  count: { schema: integer(1, 100_000), doc: 'Number of hosts. `--hosts` overrides it.' },
  link: { schema: linkRate, default: '1Gbit/s', doc: "Bandwidth of each host's link, in each direction." },
  diskRead: {
    schema: rate,
    default: '3GB/s',
    doc: 'Disk read throughput of each host. Every unshelve reads the base file and the delta to verify them. The load test ignores this key.',
  },
  diskWrite: {
    schema: rate,
    default: 'unlimited',
    doc: 'Disk write throughput of each host. It scales with `--link` only if it is relative, such as "4x".',
  },
  cloneDisks: {
    schema: flag,
    default: false,
    doc: "Whether the cache and Nova's instances share an XFS file system, so that disks are cloned from the cache. Otherwise, each unshelve copies its delta, and each host copies each base image once.",
  },
  cores: {
    schema: positive,
    default: 1,
    doc: 'CPU cores that Quarry can use on each host. The load test ignores this key.',
  },
  cpuPerGB: {
    schema: duration,
    // Based on "CPU time and verification" in benchmarks/README.md.
    default: '2.2s',
    doc: 'CPU time for each GB that a host sends or receives. Copying a GB costs a third of this, and verifying it half. The load test ignores this key.',
  },
  novaTime: {
    schema: duration,
    default: '5s',
    doc: "Nova's own time per unshelve, with or without Quarry. The load test ignores this key.",
  },
  replicas: {
    schema: integer(1, 16),
    default: 2,
    doc: 'Number of hosts that hold a replica of each image in state "shelved", including the host that shelved it. Corresponds to the setting `pins.shelvedReplicas`.',
  },
  dead: {
    schema: hostShare,
    absent: 'none',
    doc: 'Hosts that fail just before the start, taken from the end of the host list. The remaining hosts make all requests.',
  },
};

const groups: Keys<s.GroupTable> = {
  hosts: {
    schema: hostShare,
    doc: 'Size of the group. Its hosts are chosen at random, and each host belongs to at most one group.',
  },
  link: { schema: rate, doc: 'Link bandwidth of each host in the group, in each direction.' },
};

const zones: Keys<s.ZonesTable> = {
  hostsPerZone: {
    schema: integer(1, 100_000),
    doc: 'Number of hosts per zone. The last zone may have fewer.',
  },
  oversubscription: {
    schema: positive,
    default: 1,
    doc: "A zone's uplink has the combined bandwidth of its hosts divided by this number.",
  },
};

const origin: Keys<s.OriginTable> = {
  rate: {
    schema: rate,
    default: '1x',
    doc: "Bandwidth of the Glance store's link, which the seeders share with Glance.",
  },
  seeders: {
    schema: integer(0, 16),
    default: 1,
    doc: 'Number of seeders. Each starts with all images cached, except those in state "unread".',
  },
  isReadable: { schema: flag, default: true, doc: 'Whether nodes can read images from Glance.' },
  readDelay: { schema: span, default: '18ms', doc: "Glance's time to first byte for each read." },
  budget: {
    schema: rate,
    default: 'unlimited',
    doc: 'Cluster-wide rate limit on reads from the Glance store. It scales with `--link` only if it is relative, such as "4x".',
  },
  budgetReads: {
    schema: integer(1, 100_000),
    absent: 'no limit',
    doc: 'Maximum number of concurrent reads from Glance.',
  },
  workers: {
    schema: integer(1, 100_000),
    absent: 'no limit',
    doc: 'Number of requests that Glance serves concurrently. A transfer occupies a worker until it finishes, and a request that has waited for 60 s is reset. The simulator ignores this key.',
  },
};

const images: Keys<s.ImagesTable> = {
  name: { schema: text, doc: 'Name of this image set.' },
  count: { schema: imageCount, default: 1, doc: 'Number of images, or "perHost" for one image per host.' },
  size: { schema: size, doc: 'Size of the data in each image, uncompressed and without zeros.' },
  maxSize: {
    schema: size,
    absent: 'every image has exactly `size`',
    doc: 'Maximum image size. Sizes are drawn from a log-uniform distribution between `size` and this value.',
  },
  fileSize: {
    schema: size,
    absent: 'the same as `size`',
    doc: "Size of each image's file in Glance, if it is compressed or contains zeros. Stock Nova and the seeders read this much. The load test ignores this key.",
  },
  base: {
    schema: text,
    absent: 'no shared data',
    doc: 'Name of an earlier image set. Each image shares data with a randomly chosen base image from that set.',
  },
  common: {
    schema: percent,
    absent: 'required with `base`, otherwise not allowed',
    doc: 'Percentage of each image that is identical to its base image. The rest is the delta.',
  },
  state: {
    schema: choice('seeded', 'shelved', 'unread'),
    default: 'seeded',
    doc: 'Initial state. "seeded": the seeders have already read the images. "shelved": each image was shelved through Quarry, and `hosts.replicas` hosts hold its delta and its base image. "unread": the images exist only in Glance, like snapshots that have no replica.',
  },
};

const wave: Keys<s.WaveTable> = {
  images: { schema: text, doc: 'Name of the image set.' },
  choose: {
    schema: choice('first', 'own', 'each', 'uniform', 'zipf'),
    default: 'each',
    doc: 'How each request selects an image. "first": always the first image of the set. "own": host n uses image n. "each": round-robin. "uniform": uniformly at random. "zipf": at random, with weight 1/n for image n.',
  },
  count: {
    schema: integer(1, 1_000_000),
    absent: 'one per image, or one per host if the set is a single image that is not "shelved"',
    doc: 'Number of requests. They are spread evenly across the hosts, in random order.',
  },
  hosts: {
    schema: integer(1, 100_000),
    absent: 'all',
    doc: 'Number of hosts that make the requests, taken from the start of the host list.',
  },
  at: { schema: span, default: '0s', doc: 'Time of the first request.' },
  over: {
    schema: span,
    default: '0s',
    doc: 'Length of the period in which the requests arrive.',
  },
  arrival: {
    schema: choice('uniform', 'poisson'),
    default: 'uniform',
    doc: 'Distribution of arrival times. "poisson": exponentially distributed intervals with a mean of `over` divided by `count`.',
  },
};

const unshelves: Keys<s.UnshelvesTable> = {
  ...wave,
  onReplicaHost: {
    schema: percent,
    default: '0%',
    doc: 'Percentage of the requests that the scheduler weigher sends to the host that shelved the instance. Requires images in state "shelved". In the load test, the other requests can also reach a second replica by chance.',
  },
};

const cached: Keys<s.CachedTable> = {
  images: { schema: text, doc: 'Name of the image set that is cached.' },
  where: {
    schema: choice('everywhere', 'scattered'),
    doc: '"everywhere": every host has the images cached. "scattered": each segment is cached on `replicas` random hosts.',
  },
  replicas: { schema: integer(1, 1000), default: 1, doc: 'Number of hosts that cache each segment, with "scattered".' },
};

/** The tables of a scenario file, in the order in which the reference page lists them. */
export const tables = {
  hosts: { keys: hosts, isList: false, isRequired: true, doc: 'The compute hosts and their links.' },
  groups: { keys: groups, isList: true, isRequired: false, doc: 'Groups of hosts with a different link bandwidth.' },
  zones: {
    keys: zones,
    isList: false,
    isRequired: false,
    doc: 'Racks. Without this table, all hosts are in one zone.',
  },
  origin: { keys: origin, isList: false, isRequired: false, doc: 'The Glance store, which is outside all zones.' },
  images: { keys: images, isList: true, isRequired: true, doc: 'Image sets.' },
  unshelves: { keys: unshelves, isList: true, isRequired: true, doc: 'Downloads.' },
  shelves: {
    keys: wave,
    isList: true,
    isRequired: false,
    doc: 'Uploads. After a shelve, the host has the entire image cached.',
  },
  cached: { keys: cached, isList: true, isRequired: false, doc: 'Data that hosts have cached at the start.' },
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
  readonly unshelves: TableKeys<s.UnshelvesTable>;
  readonly shelves: TableKeys<s.WaveTable>;
  readonly cached: TableKeys<s.CachedTable>;
}

const faultHosts: Keys<s.StallTable>['hosts'] = {
  schema: hostShare,
  doc: 'Hosts affected by the fault, chosen at random. No host is killed twice.',
};
const at: Keys<s.StallTable>['at'] = { schema: lateSpan, default: '0s', doc: 'Time at which the fault starts.' };
const until: Keys<s.StallTable>['until'] = {
  schema: endSpan,
  default: 'forever',
  doc: 'Time at which the fault ends.',
};
const stall: Keys<s.StallTable> = { hosts: faultHosts, at, until };
const factor: Keys<s.SlowTable>['factor'] = {
  schema: positive,
  doc: 'Fraction of normal speed that remains, such as 0.25.',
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
  readonly malicious: FaultKeys<s.MaliciousTable>;
  readonly partition: FaultKeys<s.StallTable>;
  readonly seedersLeave: FaultKeys<s.SeedersLeaveTable>;
  readonly originFails: FaultKeys<s.OriginFailsTable>;
}

/** The keys of a `[[faults]]` table, for each value of `kind`. */
export const faults: AllFaults = {
  kill: {
    doc: 'Hosts crash.',
    keys: {
      hosts: faultHosts,
      at,
      over: {
        schema: lateSpan,
        default: '0s',
        doc: 'Length of the period in which the hosts crash, each at a random time.',
      },
      restartAfter: { schema: lateSpan, absent: 'no restart', doc: "Delay between a host's crash and its restart." },
      tornChunks: {
        schema: integer(0, 4096),
        default: 0,
        doc: 'Number of most recently written chunks that a host loses in the crash.',
      },
    },
  },
  stall: { doc: 'Hosts freeze, but their connections stay open.', keys: stall },
  slowLink: { doc: "The hosts' links slow down.", keys: { ...stall, factor } },
  slowCpu: {
    doc: "The hosts' CPUs slow down, so message handling and chunk verification take longer.",
    keys: { ...stall, factor },
  },
  malicious: {
    doc: 'Hosts act maliciously toward their peers.',
    keys: {
      hosts: faultHosts,
      at,
      behavior: {
        schema: choice('badChunks', 'falseHaves', 'silent'),
        doc: '"badChunks": hosts send corrupt chunks. "falseHaves": hosts advertise data that they do not have. "silent": like "falseHaves", but the hosts also never respond to requests.',
      },
    },
  },
  partition: {
    doc: 'A network partition separates these hosts from the Glance store and from all other hosts.',
    keys: stall,
  },
  seedersLeave: {
    doc: 'All seeders stop.',
    keys: {
      at,
      isOrderly: {
        schema: flag,
        default: false,
        doc: 'Whether each seeder first sends the data that no other host has.',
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
        doc: '"errors": Glance rejects reads. "hangs": it never responds. "truncates": it stops halfway through the response.',
      },
    },
  },
};
