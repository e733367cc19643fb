import { showJoinToken, showStatus } from '@quarry/daemon';
import { until } from '../system/until.ts';
import { createCluster, type Cluster, type ClusterOptions, type Launch } from './cluster.ts';
import { joinCluster, startHost, type ComputeHost, type HostOptions } from './compute-host.ts';
import { createFuseHost, type FuseHost } from './fuse-host.ts';
import type { GatewayNode } from './gateway-node.ts';
import { startGlanceSeeder, type Seeder, type SeederOptions } from './glance-seeder.ts';
import type { Outcome } from './run-quarry.ts';

interface AnyGlance {
  readonly url: string;
  stop(): void | Promise<void>;
}

/** A cluster with one seeder, for tests that bring a stand-in for Glance and need no Nova. */
export interface SmallSite<Glance> extends AsyncDisposable {
  readonly cluster: Cluster;
  readonly glance: Glance;
  readonly seeder: Seeder;
  /** Starts another seeder, with the first one's options. */
  addSeeder(name: string): Promise<Seeder>;
  /** Runs `quarry join` on a machine with this host name. By default, it uses a new token. */
  join(hostName: string, options?: JoinOptions): Promise<Outcome>;
  /** Starts or restarts the node in the data directory `name`. Resolves once it uses a seeder's tracker. */
  startNode(name: string, flags?: readonly string[], launch?: Launch): Promise<NamedNode>;
  /** Like `startNode`, on a host whose disk writer and FUSE server make lazy base files. Requires root. */
  startLazyHost(name: string, flags?: readonly string[]): Promise<LazyHost>;
  stop(): Promise<void>;
}

export interface SmallSiteOptions extends ClusterOptions {
  readonly seeder?: SeederOptions;
  /** Flags for every node. */
  readonly nodeFlags?: readonly string[];
}

interface JoinOptions {
  /** The name of the data directory. Defaults to the host name. */
  readonly name?: string;
  readonly token?: string;
  readonly flags?: readonly string[];
}

export interface NamedNode extends GatewayNode {
  readonly name: string;
}

export interface LazyHost extends ComputeHost {
  readonly mounts: FuseHost;
}

/** Stopping the site also stops `glance`. */
export async function startSmallSite<Glance extends AnyGlance>(
  glance: Glance,
  { seeder: options = {}, nodeFlags = [], ...clusterOptions }: SmallSiteOptions = {},
): Promise<SmallSite<Glance>> {
  await using starting = new AsyncDisposableStack();
  const cluster = starting.use(await createCluster(clusterOptions));
  cluster.lifecycle.onClose('Glance', () => glance.stop());
  const seeder = await startGlanceSeeder(cluster, glance.url, options);
  starting.move();
  const hostOptions = (flags: readonly string[]): HostOptions => ({
    glanceUrl: glance.url,
    flags: [...seeder.joining, ...nodeFlags, ...flags],
  });
  const awaitTracker = (host: ComputeHost): Promise<void> =>
    until(async () => (await host.node().client.call(showStatus)).tracker?.isFallback === false);
  return {
    cluster,
    glance,
    seeder,
    addSeeder: (name) =>
      startGlanceSeeder(cluster, glance.url, {
        ...options,
        name,
        flags: [...(options.flags ?? []), ...seeder.joining],
      }),
    async join(hostName, { token, ...joining } = {}) {
      token ??= (await seeder.client.call(showJoinToken, {})).token;
      return await joinCluster(cluster, { ...joining, hostName, token });
    },
    async startNode(name, flags = [], launch = {}) {
      const host = await startHost(cluster, name, { ...hostOptions(flags), launch });
      await awaitTracker(host);
      return { ...host.node(), name };
    },
    async startLazyHost(name, flags = []) {
      const host = await startLazyHost(cluster, name, hostOptions(flags));
      await awaitTracker(host);
      return host;
    },
    stop: cluster.stop,
    [Symbol.asyncDispose]: cluster.stop,
  };
}

/** Starts a host that makes lazy base files, in a mount namespace of its own. Requires root. */
export async function startLazyHost(cluster: Cluster, name: string, options: HostOptions): Promise<LazyHost> {
  const mounts = await createFuseHost();
  cluster.lifecycle.onClose(`the mounts of ${name}`, () => mounts.close());
  const flags = ['--unshelve-base-files', 'lazy', ...(options.flags ?? [])];
  return { ...(await startHost(cluster, name, { writer: {}, ...options, flags, mounts, hasFuse: true })), mounts };
}
