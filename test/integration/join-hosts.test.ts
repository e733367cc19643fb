// Tests hosts that have their own network addresses and use the packages' default paths, so no command specifies a file
// or port.
import { mkdir, readFile, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import type { DaemonStatus } from '@quarry/daemon';
import {
  createCluster,
  createTestNetwork,
  daemonScript,
  nodeCommand,
  runToEnd,
  stormOf,
  until,
  type Cluster,
  type Place,
  type RunningProcess,
  type TestNetwork,
} from '@quarry/rig';
import { createLifecycle, createSeededRandom, systemClock } from '@quarry/runtime';
import { encodeJoinToken, parseJoinToken } from '@quarry/network';
import { afterAll, beforeAll, expect, test } from 'vitest';
import { describeWithNetwork } from '../setup/describe-with-network.ts';

const quarry = nodeCommand(daemonScript);
/** Returns a command prefix for a host that has never been configured: /etc and /var/lib are empty. */
const bareHost = (name: string): string[] => [
  'unshare',
  '--mount',
  '--uts',
  'sh',
  '-c',
  'hostname "$0" && mount -t tmpfs none /etc && mount -t tmpfs none /var/lib && exec "$@"',
  name,
];

/** Joins from a host whose first node still listens on the default port. */
const joinAgain = [...quarry, 'join', '--listen', '0'];

describeWithNetwork('a storage host and two compute hosts', () => {
  const lifecycle = createLifecycle();
  const { signal } = lifecycle;
  let cluster: Cluster;
  let directory: string;
  let network: TestNetwork;
  let seeder: RunningProcess;
  let token: string;

  /** Starts a command that runs until it is stopped, and resolves when its daemon is ready. */
  const start = ({ name, prefix }: Place, ...args: readonly string[]): Promise<RunningProcess> =>
    cluster.startCommand(name, args, { prefix: [...prefix, ...bareHost(name)] });
  /** Runs a command to completion on the same host as a daemon. */
  const run = async ({ pid }: RunningProcess, ...args: readonly string[]): Promise<string> => {
    const prefix = ['nsenter', `--target=${pid}`, '--mount', '--net'];
    return (await runToEnd([...quarry, ...args], { signal, prefix })).stdout.trim();
  };

  beforeAll(async () => {
    cluster = await createCluster();
    directory = cluster.root;
    await mkdir(join(directory, 'images'));
    await writeFile(join(directory, 'images', 'disk.raw'), createSeededRandom(6).bytes(3e6));
    const storm = stormOf({ zones: [2], mbit: 1000, originMbit: 1000 });
    network = await createTestNetwork({ clock: systemClock, lifecycle }, { storm, signal });
    seeder = await start(network.origin, 'seed', join(directory, 'images'));
    token = (await run(seeder, 'join', '--show')).replace('quarry join ', '');
  });
  afterAll(async () => {
    await cluster.stop();
    await lifecycle.close();
  });

  test('the join token contains the address at which other hosts can reach the seeder', () => {
    const { addresses, seeder: peer } = parseJoinToken(token);
    expect(addresses).toEqual([`/ip4/${network.origin.address}/tcp/4747/p2p/${peer}`]);
  });

  test('a compute host can download an image after running only the join command', async () => {
    const image = await readFile(join(directory, 'images', 'disk.raw'));
    for (const place of network.hosts) {
      const node = await start(place, 'join', token);
      const destination = join(directory, place.name);
      await run(node, 'fetch', 'disk.raw', destination);
      expect((await readFile(destination)).equals(image)).toBe(true);
      expect(await run(node, 'config', 'show')).toContain(`/ip4/${network.origin.address}/tcp/4747`);
    }
  });

  test('a ban expels a host and revokes the token that it could use to rejoin', async () => {
    const status = async (): Promise<DaemonStatus> => JSON.parse(await run(seeder, 'status', '--json')) as DaemonStatus;
    const [broken, honest] = network.hosts as [Place, Place];
    await until(async () => (await status()).members === 3);
    await run(seeder, 'ban', broken.address, '--reason', 'compromised', '--cluster');
    const joining = runToEnd([...bareHost(broken.name), ...joinAgain, token], { signal, prefix: broken.prefix });
    await expect(joining).rejects.toThrow('was revoked');
    expect((await status()).swarm.members).toMatchObject([
      { addresses: expect.arrayContaining([expect.stringContaining(`/${honest.address}/`)]) },
    ]);
  });

  test('join reports a seeder address that is unreachable', async () => {
    const right = parseJoinToken(token);
    const address = network.origin.address.replace(/\d+$/, '250');
    const bad = encodeJoinToken({ ...right, addresses: [`/ip4/${address}/tcp/4747`] });
    const { name, prefix } = network.hosts[0] as Place;
    const joining = runToEnd([...bareHost(name), ...joinAgain, bad], { signal, prefix });
    await expect(joining).rejects.toThrow(/is not responding|there is no route/);
  });
});
