// Tests hosts on one switch, with default addresses and ports. One host is IPv4-only, one is IPv6-only, and the seeder
// is dual-stack.
import { spawnSync } from 'node:child_process';
import { cp, mkdir, readFile, rm, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { showStatus, type DaemonStatus } from '@quarry/daemon';
import {
  createCluster,
  daemonScript,
  netOption,
  newNetworkPrefix,
  nodeCommand,
  removeNetwork,
  runToEnd,
  until,
  type Cluster,
  type RunningDaemon,
} from '@quarry/rig';
import { createSeededRandom, systemClock } from '@quarry/runtime';
import { afterAll, beforeAll, expect, test } from 'vitest';
import { describeWithNetwork } from '../setup/describe-with-network.ts';

/** If the kernel or container does not support IPv6, all hosts use IPv4. */
const hasIPv6 = spawnSync('unshare', ['--net', 'ip', 'addr', 'add', '2a00:1::1/64', 'dev', 'lo']).status === 0;
const SIX = hasIPv6 ? '2a00:1::3/64' : '11.0.0.3/24';
const WITH_HOST_NAME = ['unshare', '--uts', 'sh', '-c', 'hostname "$0" && exec "$@"'];

describeWithNetwork('cluster on a real network', () => {
  let cluster: Cluster;
  const daemons = new Map<string, RunningDaemon>();
  const images = [1, 2].map((seed) => createSeededRandom(seed).bytes(2e6));
  let [root, net] = ['', ''];

  const ip = (host: string, ...lines: string[]) =>
    runToEnd(['nsenter', netOption(net + host), 'ip', '-batch', '-'], { input: `${lines.join('\n')}\n` });
  /**
   * Adds a host. Every host has a `virbr0` with the same address. The `before` commands run before its real interface
   * is created.
   */
  const addHost = async (host: string, addresses: string[], before: string[] = []): Promise<void> => {
    await runToEnd(['ip', 'netns', 'add', net + host]);
    await ip(
      host,
      'link set lo up',
      'link add virbr0 up type bridge',
      'addr add 192.168.122.1/24 dev virbr0',
      ...before,
      `link add eth0 up type veth peer name to-${host} netns ${net}switch`,
      ...addresses.map((address) => `addr add ${address} dev eth0 ${address.includes(':') ? 'nodad' : ''}`),
    );
    await ip('switch', `link set to-${host} master br0 up`);
  };
  const prefixOf = (host: string): string[] => ['nsenter', netOption(net + host), ...WITH_HOST_NAME, host];
  const run = async (host: string, ...args: string[]): Promise<string> =>
    (await runToEnd(nodeCommand(daemonScript, ...args, '--data', join(root, host)), { prefix: prefixOf(host) })).stdout;
  const start = async (host: string, ...args: string[]): Promise<void> => {
    // Hide systemd from the daemon, because under systemd a clone does not restart itself.
    const launch = { prefix: prefixOf(host), env: { ...process.env, NOTIFY_SOCKET: undefined } };
    const daemon = await cluster.startCommand(host, [...args, '--data', join(root, host)], launch);
    daemons.set(host, daemon);
    if (args[0] === 'seed') await daemon.report('images');
  };
  const status = (host: string): Promise<DaemonStatus> => (daemons.get(host) as RunningDaemon).client.call(showStatus);
  const untilSeeder = (host: string, members: number) =>
    until(async () => {
      const now = await status(host);
      return now.members === members && now.tracker?.isFallback === false;
    });
  const expectImage = async (host: string, index: number): Promise<void> => {
    await run(host, 'fetch', `${index}.raw`, join(root, `${host}-${index}`));
    expect((await readFile(join(root, `${host}-${index}`))).equals(images[index] as Uint8Array)).toBe(true);
  };
  const config = (host: string): string[] => ['--config', join(root, `${host}.toml`)];

  beforeAll(async () => {
    cluster = await createCluster();
    root = cluster.root;
    net = await newNetworkPrefix();
    await mkdir(join(root, 'images'));
    for (const [i, image] of images.entries()) await writeFile(join(root, 'images', `${i}.raw`), image);
    await runToEnd(['ip', 'netns', 'add', `${net}switch`]);
    await ip('switch', 'link add br0 up type bridge');
    const many = Array.from({ length: 200 }, (_, i) => `addr add 10.99.0.${i + 1}/32 dev many`);
    // Use public addresses, which libp2p does not announce by default.
    await addHost(
      'seeder',
      ['11.0.0.1/24', ...(hasIPv6 ? ['2a00:1::1/64'] : [])],
      ['link add many up type bridge', ...many],
    );
    await addHost('four', ['11.0.0.2/24'], ['link add many up type bridge', ...many]);
    await addHost('six', [SIX]);
    await addHost('clone', ['11.0.0.4/24'], ['link add many up type bridge', ...many]);
    await start('seeder', 'seed', join(root, 'images'), '--drain', '0s');
    await writeFile(join(root, 'token'), /qjoin\S+/.exec(await run('seeder', 'join', '--show'))?.[0] ?? '');
    for (const host of ['four', 'six']) await writeFile(join(root, `${host}.toml`), '');
    // Retry, because `quarry join` times out after a few seconds and a busy machine may need longer.
    const joins = (host: string) => start(host, 'join', '--token-file', join(root, 'token'), ...config(host));
    await Promise.all(['four', 'six'].map((host) => until(() => joins(host).then(() => true))));
  });
  afterAll(async () => {
    await cluster.stop();
    await removeNetwork(net, { clock: systemClock });
  });

  test('lets hosts with no IP version in common join with one token and fetch the same image', async () => {
    for (const host of ['four', 'six']) {
      await untilSeeder(host, 3);
      await expectImage(host, 0);
    }
    const { members } = (await status('seeder')).swarm;
    const first = members.map(({ addresses }) => addresses[0]?.split('/')[2]);
    expect(new Set(first)).toEqual(new Set(['11.0.0.2', SIX.split('/')[0]]));
  });

  test('disconnects a cloned node with a warning, and keeps the original in the cluster', async () => {
    await mkdir(join(root, 'clone'), { mode: 0o700 });
    await cp(join(root, 'four', 'host.key'), join(root, 'clone', 'host.key'));
    await start('clone', 'node', ...config('four'));
    await until(async () =>
      (await status('clone')).warnings
        .map(({ message }) => message)
        .join()
        .includes('is a clone'),
    );
    await until(async () => (await status('clone')).members === 1);
    await untilSeeder('four', 3);
    await daemons.get('clone')?.stop();
    await rm(join(root, 'clone'), { recursive: true });
  });

  test("reconnects the hosts after the seeder's addresses change", async () => {
    // On restart, the seeder dials the members in its saved list. The clone may have overwritten the original node's
    // entry, so wait until the list contains the original's address again.
    await untilSeeder('four', 3);
    await until(async () => (await readFile(join(root, 'seeder', 'members.json'), 'utf8')).includes('/11.0.0.2/'));
    await daemons.get('seeder')?.stop();
    await ip('seeder', 'addr flush dev eth0 scope global', 'addr add 11.0.0.9/24 dev eth0');
    if (hasIPv6) await ip('seeder', 'addr add 2a00:1::9/64 dev eth0 nodad');
    await start('seeder', 'seed', join(root, 'images'), '--drain', '0s');
    for (const host of ['four', 'six']) {
      await untilSeeder(host, 3);
      await expectImage(host, 1);
    }
  });
});
