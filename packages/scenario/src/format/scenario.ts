import { CodedError } from '@quarry/runtime';

/**
 * A parsed and validated scenario file. `expandScenario` then applies the host count and link rate, and makes the
 * random choices. Each interface below corresponds to one table of the file, and scenario-keys.ts documents the keys.
 */
export interface Scenario extends ScenarioTop {
  /** The file name without `.toml`. */
  readonly name: string;
  /** The file name or path to show in error messages. */
  readonly file: string;
  readonly hosts: HostsTable;
  readonly groups: readonly GroupTable[];
  /** If undefined, all hosts are in one zone with an unlimited uplink. */
  readonly zones: ZonesTable | undefined;
  readonly origin: OriginTable;
  readonly images: readonly ImagesTable[];
  readonly unshelves: readonly UnshelvesTable[];
  readonly shelves: readonly WaveTable[];
  readonly cached: readonly CachedTable[];
  readonly faults: readonly FaultTable[];
}

export interface ScenarioTop {
  readonly about: string | undefined;
  readonly content: 'random' | 'ext4';
  readonly limit: Span | undefined;
}

export interface HostsTable {
  readonly count: number;
  /** Bytes per second. */
  readonly link: number;
  readonly diskRead: Rate;
  readonly diskWrite: Rate;
  readonly cloneDisks: boolean;
  readonly cores: number;
  /** In milliseconds. */
  readonly cpuPerGB: number;
  /** In milliseconds. */
  readonly novaTime: number;
  readonly replicas: number;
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
  /** In chunks. */
  readonly size: number;
  /** In chunks. */
  readonly maxSize: number | undefined;
  /** In chunks. */
  readonly fileSize: number | undefined;
  readonly base: string | undefined;
  readonly common: number | undefined;
  readonly state: 'seeded' | 'shelved' | 'unread';
}

/** A batch of unshelve or shelve requests for one image set. */
export interface WaveTable {
  readonly images: string;
  readonly choose: 'first' | 'own' | 'each' | 'uniform' | 'zipf';
  /** Number of requests. If undefined, there is one per image, or one per host for a single shared image. */
  readonly count: number | undefined;
  /** Restricts the requests to the first N hosts. If undefined, all hosts make requests. */
  readonly hosts?: number | undefined;
  readonly at: Span;
  readonly over: Span;
  readonly arrival: 'uniform' | 'poisson';
}

export interface UnshelvesTable extends WaveTable {
  /** A fraction from 0 to 1. */
  readonly onReplicaHost: number;
}

export interface CachedTable {
  readonly images: string;
  readonly where: 'everywhere' | 'scattered';
  readonly replicas: number;
}

export type FaultTable =
  | ({ readonly kind: 'kill' } & KillTable)
  | ({ readonly kind: 'stall' } & StallTable)
  | ({ readonly kind: 'slowLink' | 'slowCpu' } & SlowTable)
  | ({ readonly kind: 'malicious' } & MaliciousTable)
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

export interface MaliciousTable {
  readonly hosts: HostShare;
  readonly at: Span;
  readonly behavior: 'badChunks' | 'falseHaves' | 'silent';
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

/** A data rate. The unit `links` means multiples of the host link rate. */
export interface Rate {
  readonly unit: 'bytesPerSecond' | 'links';
  readonly amount: number;
}

/**
 * A duration. The unit `downloads` means multiples of the time that the largest image takes over one host link, and
 * `bounds` means multiples of T*, the lower bound on completion time.
 */
export interface Span {
  readonly unit: 'ms' | 'downloads' | 'bounds';
  readonly amount: number;
}

export interface HostShare {
  readonly unit: 'part' | 'hosts';
  readonly amount: number;
}

export type ScenarioErrorCode =
  /** No built-in scenario has this name. */
  | 'SCENARIO_NOT_FOUND'
  /** The scenario file cannot be read, or is not valid TOML. */
  | 'SCENARIO_UNREADABLE'
  /** The scenario file contains an unknown key. */
  | 'SCENARIO_UNKNOWN_KEY'
  /** A value in the scenario file has the wrong type, a required key is missing, or keys conflict. */
  | 'SCENARIO_BAD_VALUE'
  /** The scenario is valid, but cannot be run with this number of hosts. */
  | 'SCENARIO_IMPOSSIBLE';

export class ScenarioError extends CodedError<ScenarioErrorCode> {}
