import { appendFile, mkdir } from 'node:fs/promises';
import { join } from 'node:path';
import { PartError } from '../system/part-error.ts';
import type { Cluster, Launch } from './cluster.ts';
import type { FuseHost, FuseService } from './fuse-host.ts';
import { startGatewayNode, type GatewayNode } from './gateway-node.ts';
import type { Outcome } from './run-quarry.ts';
import type { RunningWriter } from './spawn-writer.ts';
import { createStandbyHost, type StandbyHost } from './standby-host.ts';
import { startWriter } from './writer.ts';

export interface HostOptions {
  readonly glanceUrl: string;
  /** The node's flags, including those that name its seeders. */
  readonly flags?: readonly string[];
  readonly launch?: Launch;
  /** A fixed address for the gateway, which then also keeps its default timeouts, as in an installation. */
  readonly gateway?: string;
  /** Runs a disk writer. Without `novaUrl`, it writes base files but prepares no disks. */
  readonly writer?: {
    readonly novaUrl?: string;
    readonly flags?: readonly string[];
    readonly command?: readonly string[];
    readonly logFile?: string;
    /** Defaults to that of `mounts`. */
    readonly prefix?: readonly string[];
  };
  /** Nova's mount namespace, in which the disk writer and the FUSE server run. */
  readonly mounts?: FuseHost | undefined;
  /** Runs `quarry fuse`. Requires `mounts`. */
  readonly hasFuse?: boolean;
  /** Runs `quarry standby`, which gives the node a process of its own. */
  readonly hasStandby?: boolean;
  /** Joins with this token, under the host's own name, instead of using the cluster key. */
  readonly token?: string;
  /** Additional flags for `quarry join`. */
  readonly joinFlags?: readonly string[];
  /** Nova's `instances_path`. Defaults to a new directory in the cluster's root. */
  readonly instances?: string;
}

/** A compute host with the Quarry services that its options select. It stops with its cluster. */
export interface ComputeHost {
  readonly name: string;
  /** The node's data directory. */
  readonly directory: string;
  /** Nova's `instances_path`. */
  readonly instances: string;
  readonly standby: StandbyHost | undefined;
  /** Each of the next three methods returns the service that was started last, and throws if there is none. */
  node(): GatewayNode;
  writer(): RunningWriter;
  files(): FuseService;
  isNodeRunning(): boolean;
  /** Starts the services that are not running. `flags` apply to this start of the node only. */
  start(flags?: readonly string[]): Promise<void>;
  /** Replaces the disk writer. `changes` apply to this start only. */
  restartWriter(changes?: WriterChanges): Promise<void>;
  /** Runs a command against this host's node. */
  run(...args: string[]): Promise<Outcome>;
  /** Stops all services without waiting for the cluster. */
  stop(this: void): Promise<void>;
}

type WriterChanges = NonNullable<HostOptions['writer']> & { readonly env?: NodeJS.ProcessEnv };

/** Creates a host and starts its services. */
export async function startHost(cluster: Cluster, name: string, options: HostOptions): Promise<ComputeHost> {
  const host = await createHost(cluster, name, options);
  await host.start();
  return host;
}

/** Creates a host's directories and joins it. Only its standby is running afterwards. */
export async function createHost(cluster: Cluster, name: string, options: HostOptions): Promise<ComputeHost> {
  const { glanceUrl, flags = [], launch, mounts, token, gateway } = options;
  const directory = join(cluster.root, name);
  const instances = options.instances ?? `${directory}-instances`;
  await mkdir(join(instances, '_base'), { recursive: true });
  await mkdir(directory, { recursive: true, mode: 0o700 });
  if (token !== undefined) {
    const { code, err } = await joinCluster(cluster, { hostName: name, token, flags: options.joinFlags ?? [] });
    if (code !== 0) throw new PartError(`${name} could not join: ${err}`);
  }
  const standby = options.hasStandby ? await createStandbyHost(cluster, name) : undefined;
  const node = new Service<GatewayNode>(`the node on ${name}`);
  const writer = new Service<RunningWriter>(`the disk writer on ${name}`);
  const files = new Service<FuseService>(`the FUSE server on ${name}`);

  const socket = `${directory}-writer.sock`;
  const nova = options.writer?.novaUrl === undefined ? [] : ['--unshelve-nova', options.writer.novaUrl];
  const ofWriter = options.writer ? [...nova, '--unshelve-instances', instances, '--unshelve-writer', socket] : [];
  const ofToken = token === undefined ? [] : ['--cluster-key-file', join(directory, 'cluster.key')];
  const startOwnWriter = async (changes: WriterChanges = {}): Promise<void> => {
    const { command, ...writerOptions } = { ...options.writer, ...changes };
    const program = cluster.programOf('writer', { command });
    const own = { prefix: mounts?.prefix ?? [], env: program.env, ...writerOptions };
    const started = await startWriter({ ...own, socket, instances }, program.command);
    writer.set(started, started.ended);
  };
  const startNode = async (moreFlags: readonly string[]): Promise<void> => {
    const all = [...ofToken, ...ofWriter, ...flags, ...moreFlags];
    const started = await (standby
      ? standby.startNode(glanceUrl, all, launch?.logFile)
      : startGatewayNode(cluster, name, glanceUrl, all, launch, gateway));
    node.set(started, started.process.ended);
  };
  const fuseCommand = (): readonly string[] => {
    const program = cluster.programOf('fuse');
    const added = Object.entries(program.env).filter(([key, value]) => process.env[key] !== value);
    const args = ['fuse', '--data', directory, '--unshelve-instances', instances];
    return [
      '/usr/bin/env',
      ...added.map((variable) => variable.join('=')),
      process.execPath,
      ...program.command,
      ...args,
    ];
  };
  const stopServices = async (): Promise<void> => {
    await Promise.all([writer.running?.kill(), files.running?.stop(), standby?.[Symbol.asyncDispose]()]);
  };
  let stopping: Promise<void> | undefined;
  cluster.lifecycle.onClose(name, () => (stopping ??= stopServices()));
  return {
    name,
    directory,
    instances,
    standby,
    node: () => node.last(),
    writer: () => writer.last(),
    files: () => files.last(),
    isNodeRunning: () => node.running !== undefined,
    async start(moreFlags = []) {
      if (options.writer && !writer.running) await startOwnWriter();
      if (!node.running) await startNode(moreFlags);
      if (options.hasFuse && mounts && !files.running) files.set(await mounts.supervise(fuseCommand()));
    },
    async restartWriter(changes) {
      await writer.running?.stop();
      await startOwnWriter(changes);
    },
    run: (...args) => (standby ? standby.run(...args) : cluster.run(...args, '--data', directory)),
    async stop() {
      await node.running?.process.stop();
      await (stopping ??= stopServices());
    },
  };
}

interface Joining {
  readonly hostName: string;
  readonly token: string;
  /** The name of the data directory. Defaults to the host name. */
  readonly name?: string;
  readonly flags?: readonly string[];
}

/** Runs `quarry join --no-start` on a machine with this host name. */
export async function joinCluster(
  cluster: Cluster,
  { hostName, token, name = hostName, flags = [] }: Joining,
): Promise<Outcome> {
  const data = join(cluster.root, name);
  await appendFile(`${data}.toml`, '');
  return await cluster.runAs(
    hostName,
    'join',
    token,
    '--no-start',
    '--config',
    `${data}.toml`,
    '--data',
    data,
    ...flags,
  );
}

/** Remembers the instance of a service that was started last, and whether it is still running. */
class Service<Instance> {
  running: Instance | undefined;
  #last: Instance | undefined;
  readonly #name: string;

  constructor(name: string) {
    this.#name = name;
  }

  set(instance: Instance, ended?: Promise<void>): void {
    this.running = instance;
    this.#last = instance;
    const forget = (): void => {
      if (this.running === instance) this.running = undefined;
    };
    ended?.then(forget, forget);
  }

  last(): Instance {
    if (this.#last === undefined) throw new PartError(`${this.#name} has not been started`);
    return this.#last;
  }
}
