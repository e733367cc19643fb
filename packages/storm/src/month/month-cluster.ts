/**
 * The seeders, nodes and disk writers of the month test. They run on the loopback interface and are installed with the
 * commands from the README.
 */
import { mkdir, rm, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { showStatus } from '@quarry/daemon';
import {
  daemonEnvironment,
  daemonFlags,
  findFreePort,
  nodeEnvironment,
  pollUntilSolved,
  runToEnd,
  spawnWriter,
  startDaemon,
  type RunningDaemon,
  type RunningProcess,
} from '@quarry/rig';
import { systemClock as clock } from '@quarry/runtime';
import type { Abortable, Lifecycle } from '@quarry/runtime';
import { LoadTestError } from '../load-test-error.ts';
import type { Calendar } from './calendar.ts';
import type { MachineFault, MonthPlan } from './plan-month.ts';

export interface ClusterSite extends Abortable {
  /** Path of the `quarry` program. */
  readonly script: string;
  readonly directory: string;
  readonly logs: string;
  readonly calendar: Calendar;
  readonly glanceUrl: string;
  readonly token: string;
  readonly lifecycle: Lifecycle;
}

const CONNECTING = { everyMs: 200, limitMs: 120_000 };

/** A compute host or a seeder. It keeps its name and ports across a reinstall. */
export class Machine {
  readonly name: string;
  readonly role: MachineFault['role'];
  /** Holds all of the machine's files. */
  readonly directory: string;
  readonly instancesPath: string;
  readonly #site: ClusterSite;
  readonly #cacheBytes: number;
  readonly #ports: Readonly<Record<'control' | 'data' | 'gateway', number>>;
  #daemon: RunningDaemon | undefined;
  #writer: RunningProcess | undefined;

  constructor(
    site: ClusterSite,
    role: MachineFault['role'],
    number: number,
    cacheBytes: number,
    ports: readonly number[],
  ) {
    const [control = 0, data = 0, gateway = 0] = ports;
    this.name = `${role === 'host' ? 'compute' : 'seeder'}-${number + 1}`;
    this.role = role;
    this.directory = join(site.directory, this.name);
    this.instancesPath = join(this.directory, 'instances');
    this.#site = site;
    this.#cacheBytes = cacheBytes;
    this.#ports = { control, data, gateway };
  }

  get gatewayUrl(): string {
    return `http://127.0.0.1:${this.#ports.gateway}`;
  }

  get daemon(): RunningDaemon {
    if (this.#daemon) return this.#daemon;
    throw new LoadTestError('STORM_PART_FAILED', `${this.name} has not started`);
  }

  get processes(): readonly RunningProcess[] {
    return [this.#daemon, this.#writer].filter((each) => each !== undefined);
  }

  /** Runs a `quarry` command on this machine and resolves to its output. */
  async run(...args: readonly string[]): Promise<string> {
    const { stdout } = await runToEnd(this.#commandOf(...args, ...this.#ownFlags()), { signal: this.#site.signal });
    return stdout;
  }

  /** Installs Quarry and joins the cluster of `inviter`. Without `inviter`, this machine becomes the first seeder. */
  async install(inviter?: Machine): Promise<void> {
    const { glanceUrl, token } = this.#site;
    const isHost = this.role === 'host';
    await mkdir(isHost ? join(this.instancesPath, '_base') : this.directory, { recursive: true });
    await writeFile(join(this.directory, 'quarry.toml'), '');
    if (!isHost) await writeFile(join(this.directory, 'token'), token, { mode: 0o600 });
    if (inviter) {
      const invitation = JSON.parse(await inviter.run('join', '--show', '--json', ...(isHost ? [] : ['--seeder'])));
      const forNova = [`--glance=${glanceUrl}`, '--fast-unshelve', `--unshelve-nova=${glanceUrl}/v2.1`];
      await this.run('join', invitation.token, '--no-start', ...(isHost ? forNova : []));
    }
    if (isHost) this.#startWriter();
    await this.start();
  }

  /** Starts the daemon and resolves once it is using a seeder's tracker. */
  async start(): Promise<void> {
    const { logs, lifecycle, signal } = this.#site;
    const args = [
      ...(this.role === 'host' ? this.#nodeArgs() : this.#seederArgs()),
      ...this.#ownFlags(),
      `--listen=/ip4/127.0.0.1/tcp/${this.#ports.control}`,
      `--bulk-listen=/ip4/127.0.0.1/tcp/${this.#ports.data}`,
      `--cache-size=${this.#cacheBytes}B`,
      '--min-free=0',
      '--json',
    ];
    this.#daemon = await startDaemon(this.name, this.#commandOf(...args), {
      logFile: join(logs, `${this.name}.log`),
      onStart: (daemon) => lifecycle.onClose(this.name, () => daemon.kill()),
    });
    await pollUntilSolved({ clock, signal }, CONNECTING, async () => {
      const { tracker } = await this.daemon.client.call(showStatus, {}, { signal });
      return tracker?.isFallback === false ? undefined : `${this.name} did not connect to a seeder in time`;
    });
  }

  /** Kills the machine's processes and deletes all of its files. */
  async erase(): Promise<void> {
    await Promise.all(this.processes.map((each) => each.kill()));
    await rm(this.directory, { recursive: true });
  }

  #startWriter(): void {
    const { glanceUrl, logs, lifecycle } = this.#site;
    const name = `the disk writer on ${this.name}`;
    const writer = spawnWriter(name, this.#commandOf(), {
      socket: this.#writerSocket(),
      instances: this.instancesPath,
      novaUrl: `${glanceUrl}/v2.1`,
      logFile: join(logs, `${this.name}-writer.log`),
    });
    lifecycle.onClose(name, () => writer.kill());
    this.#writer = writer;
  }

  #nodeArgs(): readonly string[] {
    const nova = [`--unshelve-instances=${this.instancesPath}`, `--unshelve-writer=${this.#writerSocket()}`];
    return ['node', `--gateway=127.0.0.1:${this.#ports.gateway}`, ...nova];
  }

  /**
   * Mirrors deploy/seeder.toml, for a seeder without access to Glance's files. A token is used instead of a Keystone
   * account.
   */
  #seederArgs(): readonly string[] {
    const account = `--origin-token-file=${join(this.directory, 'token')}`;
    return ['seed', '--origin=glance', `--origin-url=${this.#site.glanceUrl}`, account, '--watch=1m', '--single-group'];
  }

  #writerSocket(): string {
    return join(this.directory, 'writer.sock');
  }

  #ownFlags(): readonly string[] {
    return [`--config=${join(this.directory, 'quarry.toml')}`, `--data=${join(this.directory, 'data')}`];
  }

  #commandOf(...args: readonly string[]): readonly string[] {
    const { flags, env } = this.#site.calendar.forMachine(this.name);
    const allocator = args[0] === 'node' ? nodeEnvironment : daemonEnvironment;
    const variables = Object.entries({ ...allocator, ...env }).map((variable) => variable.join('='));
    return ['env', ...variables, process.execPath, ...daemonFlags, ...flags, this.#site.script, ...args];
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

/**
 * Creates the machines without starting any process until `install` is called. The site's lifecycle stops the
 * processes.
 */
export async function createMonthCluster(site: ClusterSite, plan: MonthPlan): Promise<MonthCluster> {
  const PORTS_PER_MACHINE = 3;
  const length = PORTS_PER_MACHINE * (plan.hosts + plan.seeders);
  const ports = await Promise.all(Array.from({ length }, findFreePort));
  const create = (role: MachineFault['role'], number: number, cacheBytes: number): Machine =>
    new Machine(site, role, number, cacheBytes, ports.splice(0, PORTS_PER_MACHINE));
  const first = create('seeder', 0, plan.seederCacheBytes);
  const others = Array.from({ length: plan.seeders - 1 }, (_, at) => create('seeder', at + 1, plan.seederCacheBytes));
  const seeders = [first, ...others] as const;
  const hosts = Array.from({ length: plan.hosts }, (_, at) => create('host', at, plan.hostCacheBytes));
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
      if (kind === 'reinstall') {
        await machine.erase();
        await machine.install(first);
        await first.run('hosts', 'approve', machine.name, '--yes');
        return machine;
      }
      await (kind === 'crash' ? machine.daemon.kill() : machine.daemon.stop());
      await machine.start();
      return machine;
    },
  };
}
