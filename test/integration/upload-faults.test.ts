// Tests that a fault at any point of an upload never leaves a damaged snapshot: either the snapshot is stored
// completely or the shelve fails. Covers each setup in docs/reference/openstack.md.
import { spawn } from 'node:child_process';
import { createHash, randomBytes, randomUUID } from 'node:crypto';
import { once } from 'node:events';
import { mkdir, readFile, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import {
  createCluster,
  createStandbyHost,
  findFreePort,
  flagArgs,
  listenerCount,
  type Cluster,
  type Member,
} from '@quarry/rig';
import { NovaError, startGlance, startNovaClient, type Glance, type NovaClient } from '@quarry/rig/openstack';
import { afterAll, afterEach, beforeAll, expect, test } from 'vitest';
import { glancePackages } from '../glance/describe-with-glance.ts';
import { describeWith } from '../setup/describe-with.ts';
import { startPausingRelay } from './support/pausing-relay.ts';

const MIB = 2 ** 20;
/**
 * A qcow2 header filled with zeros. Glance stores the virtual size from the header, and a random value could overflow
 * its database column.
 */
const HEADER = Buffer.alloc(512).fill('QFI\xfb', 0, 4, 'latin1');
/** Larger than the socket buffers, so that part of the file is still unsent after an early fault. */
const DATA = Buffer.concat([HEADER, randomBytes(8 * MIB)]);
const SHA512 = createHash('sha512').update(DATA).digest('hex');
/** Request bytes sent before the fault: none, half of the headers, a little data, a lot of data, and everything. */
const FAULT_POINTS = [0, 100, 100_000, 3 * MIB, Infinity];
const FORMATS = ['qcow2', 'raw'] as const;
/** Glance needs a worker for each paused shelve, and a timeout that outlasts a restart on this machine. */
const PATIENT = { workers: FAULT_POINTS.length * FORMATS.length + 1, socketTimeoutS: 600 };

type Setup = 'direct' | 'nginx';
type Outcome = 'complete' | 'failed' | 'damaged';
/** Injects a fault. Returning `reset` also resets Nova's connections. */
type Fault = () => Promise<'reset' | undefined | void>;

describeWith([...glancePackages, 'nginx-light', 'python3-nova'], 'a shelve with injected faults', () => {
  let cluster: Cluster;
  let glance: Glance;
  let nova: NovaClient;
  let node: Member | undefined;
  let killProxy: (() => Promise<unknown>) | undefined;
  let gatewayPort: number;
  let proxyPort: number;
  const glancePort = (): number => Number(new URL(glance.url).port);

  beforeAll(async () => {
    cluster = await createCluster();
    await writeFile(join(cluster.root, 'snapshot'), DATA);
    glance = await startGlance({ dir: join(cluster.root, 'glance'), ...PATIENT });
    nova = await startNovaClient(cluster.root);
    [gatewayPort, proxyPort] = [await findFreePort(), await findFreePort()];
  });
  afterEach(async () => {
    await killProxy?.();
    await node?.kill();
  });
  afterAll(async () => {
    await nova?.stop();
    await glance?.stop();
    await cluster?.stop();
  });

  async function startNode(): Promise<void> {
    const flags = { gateway: `127.0.0.1:${gatewayPort}`, glance: glance.url };
    node = await cluster.startNode('host', flagArgs({ ...flags, 'gateway-drain': '1ms' }));
  }

  /** By default, nginx buffers the whole request and then forwards it with a Content-Length. */
  async function nginxCommand(): Promise<string[]> {
    const directory = join(cluster.root, 'nginx');
    await mkdir(directory, { recursive: true });
    const paths = ['client_body', 'proxy', 'fastcgi', 'uwsgi', 'scgi'].map((name) => `${name}_temp_path ${name};`);
    const config = `daemon off; master_process off; pid pid; events {}
      http { access_log off; client_max_body_size 0; ${paths.join(' ')}
        server { listen 127.0.0.1:${proxyPort}; location / { proxy_pass http://127.0.0.1:${gatewayPort}; } } }`;
    await writeFile(join(directory, 'nginx.conf'), config);
    return ['/usr/sbin/nginx', '-p', directory, '-e', 'error.log', '-c', 'nginx.conf'];
  }

  async function startProxy(): Promise<void> {
    const command = await nginxCommand();
    const child = spawn('/usr/bin/setpriv', ['--pdeathsig', 'KILL', ...command], { stdio: 'ignore' });
    const ended = once(child, 'close');
    killProxy = () => {
      child.kill('SIGKILL');
      return ended;
    };
    await expect.poll(() => listenerCount(proxyPort)).toBe(1);
  }

  /** Starts the given setup, and returns the port that Nova connects to. */
  async function start(setup: Setup): Promise<number> {
    await startNode();
    if (setup === 'direct') return gatewayPort;
    await startProxy();
    return proxyPort;
  }

  async function shelve(url: string, format: 'qcow2' | 'raw'): Promise<Outcome> {
    const instance = randomUUID();
    const created = join(cluster.root, instance);
    const snapshot = { path: join(cluster.root, 'snapshot'), base: randomUUID(), name: 'vm-shelved', instance, format };
    let hasFailed = false;
    try {
      await nova.at(url, { userId: 'u', projectId: 'p', token: 't' }).shelve({ ...snapshot, created });
    } catch (error) {
      if (!(error instanceof NovaError)) throw error;
      hasFailed = true;
    }
    const image = await glance.getImage(await readFile(created, 'utf8'));
    if (hasFailed && image.status !== 'active') return 'failed';
    if (image.os_hash_value !== SHA512) return 'damaged';
    return hasFailed ? 'failed' : 'complete';
  }

  /**
   * Pauses one shelve for each combination of fault point and format, injects the fault, and returns each shelve's
   * outcome.
   */
  async function shelveDuring(port: number, fault: Fault): Promise<Record<string, Outcome>> {
    const shelves = [];
    for (const format of FORMATS)
      for (const atBytes of FAULT_POINTS) {
        const relay = await startPausingRelay(port, atBytes);
        const outcome = shelve(relay.url, format).finally(() => relay.close());
        shelves.push({ name: `${format} at ${atBytes}`, relay, outcome });
        await Promise.race([relay.held, outcome]);
      }
    const how = await fault();
    for (const { relay } of shelves) relay.release(how ?? undefined);
    return Object.fromEntries(await Promise.all(shelves.map(async ({ name, outcome }) => [name, await outcome])));
  }

  async function expectNoDamage(port: number, fault: Fault): Promise<void> {
    const outcomes = await shelveDuring(port, fault);
    expect(Object.keys(outcomes).filter((name) => outcomes[name] === 'damaged')).toEqual([]);
    expect(Object.values(outcomes)).toContain('failed');
  }

  test('stores a damaged snapshot after a connection reset without Quarry', async () => {
    const outcomes = await shelveDuring(glancePort(), async () => 'reset');
    expect(outcomes).toMatchObject({ 'qcow2 at 0': 'damaged', 'raw at 0': 'damaged' });
  });

  test('stores a complete snapshot if the upload pauses at any point but no fault occurs', async () => {
    const outcomes = await shelveDuring(await start('direct'), async () => {});
    expect(new Set(Object.values(outcomes))).toEqual(new Set(['complete']));
  });

  test.for([
    ['direct', 'SIGKILL'],
    ['direct', 'SIGTERM'],
    ['nginx', 'SIGKILL'],
  ] as const)('(%s) stores a complete snapshot or fails if the daemon restarts after %s', async ([setup, signal]) => {
    const port = await start(setup);
    await expectNoDamage(port, async () => {
      await node?.kill(signal);
      await startNode();
    });
  });

  test('stores a complete snapshot or fails if nginx restarts, and succeeds when retried', async () => {
    const port = await start('nginx');
    await expectNoDamage(port, async () => {
      await killProxy?.();
      await startProxy();
    });
    expect(await shelve(`http://127.0.0.1:${port}`, 'qcow2')).toBe('complete');
  });

  test('stores a complete snapshot or fails if the standby takes over from a killed node, or is itself killed', async () => {
    await using host = await createStandbyHost(cluster, 'killed');
    node = await host.startNode(glance.url);
    await expectNoDamage(host.port, async () => await node?.kill());
    await expectNoDamage(host.port, () => host.restartStandby());
    for (const format of FORMATS) expect(await shelve(host.url, format)).toBe('complete');
  });

  test('always stores a complete snapshot while a node with a standby restarts', async () => {
    await using host = await createStandbyHost(cluster, 'restarted');
    node = await host.startNode(glance.url);
    const restarted = new AbortController();
    const restartTwice = async (): Promise<void> => {
      for (let turn = 0; turn < 2; turn += 1) {
        await node?.kill('SIGTERM');
        node = await host.startNode(glance.url);
      }
    };
    const keepShelving = async (): Promise<void> => {
      while (!restarted.signal.aborted) expect(await shelve(host.url, 'qcow2')).toBe('complete');
    };
    await Promise.all([keepShelving(), restartTwice().finally(() => restarted.abort())]);
  });

  test('stores a complete snapshot or fails if the connection is reset', async () => {
    await expectNoDamage(await start('direct'), async () => 'reset');
  });

  test('stores a complete snapshot or fails if Glance restarts', async () => {
    await expectNoDamage(await start('direct'), async () => {
      await glance.stop();
      glance = await startGlance({ dir: join(cluster.root, 'glance'), port: glancePort(), ...PATIENT });
    });
  });
});
