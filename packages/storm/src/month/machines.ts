/** The seeders and hosts of the month test. They are installed with the commands from the README. */
import { mkdir, rm, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { showStatus } from '@quarry/daemon';
import {
  findFreePort,
  joinCluster,
  PartError,
  pollUntilSolved,
  startGlanceSeeder,
  startHost,
  type Cluster,
  type Outcome,
  type RunningDaemon,
  type RunningProcess,
} from '@quarry/rig';
import { systemClock as clock, type Abortable } from '@quarry/runtime';
import type { MachineFault, MonthPlan } from './plan-month.ts';

interface Site extends Abortable {
  readonly cluster: Cluster;
  readonly logs: string;
  readonly glanceUrl: string;
  readonly token: string;
}

interface Installation {
  daemon(): RunningDaemon;
  readonly writer?: RunningProcess;
  /** Starts the daemon after it has exited. */
  restart(): Promise<void>;
}

type Ports = Readonly<Record<'control' | 'data' | 'gateway', number>>;

const CONNECTING = { everyMs: 200, limitMs: 120_000 };

/** A compute host or a seeder. It keeps its name and ports across a reinstall. */
export class Machine {
  readonly name: string;
  /** Holds Quarry's data and configuration. */
  readonly directory: string;
  readonly instancesPath: string;
  readonly gatewayUrl: string;
  readonly #role: MachineFault['role'];
  readonly #site: Site;
  readonly #config: string;
  readonly #listen: string;
  readonly #flags: readonly string[];
  #installed: Installation | undefined;

  constructor(site: Site, role: MachineFault['role'], number: number, cacheBytes: number, ports: Ports) {
    this.name = `${role === 'host' ? 'compute' : 'seeder'}-${number + 1}`;
    this.directory = join(site.cluster.root, this.name);
    this.instancesPath = `${this.directory}-instances`;
    this.gatewayUrl = `http://127.0.0.1:${ports.gateway}`;
    this.#role = role;
    this.#site = site;
    this.#config = join(this.directory, 'quarry.toml');
    this.#listen = `/ip4/127.0.0.1/tcp/${ports.control}`;
    this.#flags = [
      `--config=${this.#config}`,
      `--bulk-listen=/ip4/127.0.0.1/tcp/${ports.data}`,
      `--cache-size=${cacheBytes}B`,
      '--min-free=0',
      '--log-level=info',
    ];
  }

  get daemon(): RunningDaemon {
    if (this.#installed) return this.#installed.daemon();
    throw new PartError(`${this.name} has not started`);
  }

  get processes(): readonly RunningProcess[] {
    return [this.daemon, this.#installed?.writer].filter((each) => each !== undefined);
  }

  /** Runs a `quarry` command on this machine and resolves to its output. */
  async run(...args: readonly string[]): Promise<string> {
    const own = [`--config=${this.#config}`, `--data=${this.directory}`];
    return this.#outputOf(await this.#site.cluster.runAs(this.name, ...args, ...own));
  }

  /** Installs Quarry and joins the cluster of `inviter`. Without `inviter`, this machine becomes the first seeder. */
  async install(inviter?: Machine): Promise<void> {
    const isHost = this.#role === 'host';
    await mkdir(this.directory, { recursive: true, mode: 0o700 });
    await writeFile(this.#config, '');
    const invitation = await inviter?.run('join', '--show', '--json', ...(isHost ? [] : ['--seeder']));
    const { token } = JSON.parse(invitation ?? '{}') as { readonly token?: string };
    this.#installed = await (isHost ? this.#installHost(String(token)) : this.#installSeeder(token));
    await this.#awaitTracker();
  }

  async restart(how: 'kill' | 'stop'): Promise<void> {
    await this.daemon[how]();
    await this.daemon.ended;
    await this.#installed?.restart();
    await this.#awaitTracker();
  }

  /** Kills the machine's processes and deletes all of its files. */
  async erase(): Promise<void> {
    await Promise.all(this.processes.map((each) => each.kill()));
    for (const path of [this.directory, this.instancesPath]) await rm(path, { recursive: true, force: true });
  }

  async #installHost(token: string): Promise<Installation> {
    const { cluster, glanceUrl, logs } = this.#site;
    const novaUrl = `${glanceUrl}/v2.1`;
    const host = await startHost(cluster, this.name, {
      glanceUrl,
      token,
      joinFlags: [`--config=${this.#config}`, `--glance=${glanceUrl}`, '--fast-unshelve', `--unshelve-nova=${novaUrl}`],
      flags: [...this.#flags, `--listen=${this.#listen}`],
      gateway: new URL(this.gatewayUrl).host,
      instances: this.instancesPath,
      launch: { hostName: this.name, logFile: join(logs, `${this.name}.log`) },
      writer: { novaUrl, logFile: join(logs, `${this.name}-writer.log`) },
    });
    return { daemon: () => host.node().process, writer: host.writer(), restart: () => host.start() };
  }

  /** Mirrors deploy/seeder.toml, with a token instead of a Keystone account, and without access to Glance's files. */
  async #installSeeder(joinToken: string | undefined): Promise<Installation> {
    const { cluster, glanceUrl, token, logs } = this.#site;
    const { name } = this;
    if (joinToken !== undefined)
      this.#outputOf(
        await joinCluster(cluster, { hostName: name, token: joinToken, flags: [`--config=${this.#config}`] }),
      );
    const ownKey = `--cluster-key-file=${join(this.directory, 'cluster.key')}`;
    const seeder = await startGlanceSeeder(cluster, glanceUrl, {
      name,
      token,
      listen: this.#listen,
      flags: [...this.#flags, ownKey, '--watch', '1m', '--single-group'],
      launch: { hostName: name, logFile: join(logs, `${name}.log`) },
    });
    return { daemon: () => seeder.member().process, restart: () => seeder.kill().then(() => seeder.start()) };
  }

  async #awaitTracker(): Promise<void> {
    const { signal } = this.#site;
    await pollUntilSolved({ clock, signal }, CONNECTING, async () => {
      const { tracker } = await this.daemon.client.call(showStatus, {}, { signal });
      return tracker?.isFallback === false ? undefined : `${this.name} did not connect to a seeder in time`;
    });
  }

  #outputOf({ code, out, err }: Outcome): string {
    if (code === 0) return out;
    throw new PartError(`a command on ${this.name} exited with ${code}: ${err}`);
  }
}

export interface MonthCluster {
  readonly hosts: readonly Machine[];
  readonly seeders: readonly [Machine, ...Machine[]];
  readonly machines: readonly Machine[];
  install(): Promise<void>;
  /** Injects the fault, waits until the affected machine is running again, and returns that machine. */
  injectFault(fault: MachineFault): Promise<Machine>;
}

/** Creates the machines without starting any process until `install` is called. */
export async function createMachines(site: Site, plan: MonthPlan): Promise<MonthCluster> {
  const create = async (role: MachineFault['role'], number: number): Promise<Machine> => {
    const ports = { control: await findFreePort(), data: await findFreePort(), gateway: await findFreePort() };
    return new Machine(site, role, number, role === 'host' ? plan.hostCacheBytes : plan.seederCacheBytes, ports);
  };
  const first = await create('seeder', 0);
  const others = await Array.fromAsync({ length: plan.seeders - 1 }, (_, at) => create('seeder', at + 1));
  const seeders = [first, ...others] as const;
  const hosts = await Array.fromAsync({ length: plan.hosts }, (_, at) => create('host', at));
  return {
    hosts,
    seeders,
    machines: [...seeders, ...hosts],
    async install() {
      await first.install();
      for (const seeder of others) await seeder.install(first);
      await Promise.all(hosts.map((host) => host.install(first)));
      await first.run('hosts', 'approve', '--all', '--yes');
    },
    async injectFault({ kind, role, machine: number }) {
      const machine = (role === 'host' ? hosts : seeders)[number] as Machine;
      if (kind !== 'reinstall') return await machine.restart(kind === 'crash' ? 'kill' : 'stop').then(() => machine);
      await machine.erase();
      await machine.install(first);
      await first.run('hosts', 'approve', machine.name, '--yes');
      return machine;
    },
  };
}
