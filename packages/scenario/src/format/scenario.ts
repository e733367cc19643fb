import { CodedError } from '@quarry/runtime';

/**
 * The content of a scenario file, parsed and checked. `expandScenario` adds the number of hosts, the link rate and
 * random choices. Each interface is one table of the file. scenario-keys.ts describes the keys.
 */
export interface Scenario extends ScenarioTop {
  /** The file's name without `.toml`. */
  readonly name: string;
  /** For messages. */
  readonly file: string;
  readonly hosts: HostsTable;
  readonly groups: readonly GroupTable[];
  /** Undefined: all hosts are in one zone, and its uplink has no limit. */
  readonly zones: ZonesTable | undefined;
  readonly origin: OriginTable;
  readonly images: readonly ImagesTable[];
  readonly unshelves: readonly WaveTable[];
  readonly shelves: readonly WaveTable[];
  readonly cached: readonly CachedTable[];
  readonly faults: readonly FaultTable[];
}

export interface ScenarioTop {
  readonly about: string;
  readonly content: 'random' | 'ext4';
  readonly limit: Span | undefined;
}

export interface HostsTable {
  readonly count: number;
  /** Bytes per second. */
  readonly link: number;
  readonly diskWrite: Rate;
  readonly dead: HostShare | undefined;
}

export interface GroupTable {
  readonly hosts: HostShare;
  readonly link: Rate;
}

export interface ZonesTable {
  readonly hostsPerZone: number;
  readonly oversubscription: number;
}

export interface OriginTable {
  readonly rate: Rate;
  readonly seeders: number;
  readonly isReadable: boolean;
  readonly readDelay: Span;
  readonly budget: Rate;
  readonly budgetReads: number | undefined;
  readonly workers: number | undefined;
}

export interface ImagesTable {
  readonly name: string;
  readonly count: number | 'perHost';
  /** Chunks. */
  readonly size: number;
  /** Chunks. */
  readonly maxSize: number | undefined;
  readonly base: string | undefined;
  readonly common: number | undefined;
  readonly state: 'seeded' | 'shelved' | 'unread';
}

/** Unshelves or shelves of one set of images. */
export interface WaveTable {
  readonly images: string;
  readonly choose: 'first' | 'own' | 'each' | 'uniform' | 'zipf';
  /** Undefined: one per host. */
  readonly count: number | undefined;
  /** Only the first hosts make the requests. Undefined: all. */
  readonly hosts?: number | undefined;
  readonly at: Span;
  readonly over: Span;
  readonly arrival: 'uniform' | 'poisson';
}

export interface CachedTable {
  readonly images: string;
  readonly where: 'everywhere' | 'scattered';
  readonly copies: number;
}

export type FaultTable =
  | ({ readonly kind: 'kill' } & KillTable)
  | ({ readonly kind: 'stall' } & StallTable)
  | ({ readonly kind: 'slowLink' | 'slowCpu' } & SlowTable)
  | ({ readonly kind: 'lie' } & LieTable)
  | ({ readonly kind: 'partition' } & StallTable)
  | ({ readonly kind: 'seedersLeave' } & SeedersLeaveTable)
  | ({ readonly kind: 'originFails' } & OriginFailsTable);

export interface KillTable {
  readonly hosts: HostShare;
  readonly at: Span;
  readonly over: Span;
  readonly restartAfter: Span | undefined;
  readonly tornChunks: number;
}

export interface StallTable {
  readonly hosts: HostShare;
  readonly at: Span;
  readonly until: Span;
}

export interface SlowTable extends StallTable {
  readonly factor: number;
}

export interface LieTable {
  readonly hosts: HostShare;
  readonly at: Span;
  readonly lie: 'badChunks' | 'falseHaves' | 'silent';
}

export interface SeedersLeaveTable {
  readonly at: Span;
  readonly isOrderly: boolean;
}

export interface OriginFailsTable {
  readonly at: Span;
  readonly until: Span;
  readonly how: 'errors' | 'hangs' | 'truncates';
}

/** `links`: multiples of the node link. */
export interface Rate {
  readonly unit: 'bytesPerSecond' | 'links';
  readonly amount: number;
}

/** `downloads`: multiples of the time that the largest image takes on a node link. `bounds`: multiples of T*. */
export interface Span {
  readonly unit: 'ms' | 'downloads' | 'bounds';
  readonly amount: number;
}

export interface HostShare {
  readonly unit: 'part' | 'hosts';
  readonly amount: number;
}

export type ScenarioErrorCode =
  /** There is no scenario of this name. */
  | 'SCENARIO_NOT_FOUND'
  /** A file cannot be read, or is no TOML. */
  | 'SCENARIO_UNREADABLE'
  /** The key does not exist. */
  | 'SCENARIO_UNKNOWN_KEY'
  /** A value has the wrong type, a key is missing, or keys do not belong together. */
  | 'SCENARIO_BAD_VALUE'
  /** The scenario is valid, but impossible with this number of hosts. */
  | 'SCENARIO_IMPOSSIBLE';

export class ScenarioError extends CodedError<ScenarioErrorCode> {}
