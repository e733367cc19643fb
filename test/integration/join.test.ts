// Sets up a cluster the way an operator does: with one command on the storage host and one on each compute host.
import { once } from 'node:events';
import { existsSync } from 'node:fs';
import { copyFile, mkdir, readdir, readFile, rm, stat, writeFile } from 'node:fs/promises';
import { createServer } from 'node:http';
import { connect, createServer as createTcpServer } from 'node:net';
import type { AddressInfo } from 'node:net';
import { join } from 'node:path';
import { showStatus, type ControlClient } from '@quarry/daemon';
import {
  createCluster,
  findFreePort,
  runInProcess,
  until,
  type Cluster,
  type Launch,
  type RunningDaemon,
} from '@quarry/rig';
import type { Finding } from '@quarry/summaries';
import { createSeededRandom, systemClock, systemRandom } from '@quarry/runtime';
import { createIdentity, encodeJoinToken, parseJoinToken } from '@quarry/network';
import { afterAll, beforeAll, describe, expect, onTestFinished, test } from 'vitest';
import { readSavedShare } from '../../packages/daemon/src/cluster/saved-share.ts';
import { fetchImage } from '../../packages/daemon/src/features/fetch/fetch-image.ts';
import { examineHost } from '../../packages/daemon/src/features/doctor/index.ts';
import { obtainKey } from '../../packages/daemon/src/features/join/obtain-key.ts';
import { loadConfig } from '../../packages/daemon/src/load-config.ts';

const OWN_PROCESS: Launch = { hasOwnProcess: true };

/** `quarry doctor` checks whose results depend on the machine that runs the tests. */
const OF_MACHINE = ['disk-space', 'file-descriptors', 'file-system'];

/** A daemon started by a single command. */
interface Host {
  readonly config: string;
  readonly client: ControlClient;
  readonly process: RunningDaemon;
}

describe('quarry join', () => {
  let cluster: Cluster;
  let seeder: Host;
  let token: string;
  const at = (...path: string[]): string => join(cluster.root, ...path);

  /** Writes a host's configuration file, which gives the host its own data directory and free ports. */
  const configure = async (name: string, more = ''): Promise<string> => {
    const config = at(name, 'quarry.toml');
    await mkdir(at(name), { recursive: true });
    const listen = 'listen = ["/ip4/127.0.0.1/tcp/0"]';
    await writeFile(config, `[node]\ndataDirectory = "${at(name, 'data')}"\n[network]\n${listen}\n${more}`);
    return config;
  };
  const launch = async (config: string, args: readonly string[], options?: Launch): Promise<Host> => {
    const daemon = await cluster.startCommand(config, [...args, '--config', config], options);
    return { config, client: daemon.client, process: daemon };
  };
  /** Starts a daemon for the current test only. */
  const start = async (...given: Parameters<typeof launch>): Promise<Host> => {
    const host = await launch(...given);
    onTestFinished(() => host.process.stop());
    return host;
  };
  const showToken = async ({ config }: Host, ...flags: readonly string[]): Promise<string> =>
    (await runInProcess(['join', '--show', '--config', config, ...flags])).out.trim().replace('quarry join ', '');
  const findings = async ({ client }: Host, check: string): Promise<readonly Finding[]> =>
    (await client.call(examineHost, { isThorough: false })).findings.filter((finding) => finding.check === check);

  beforeAll(async () => {
    cluster = await createCluster({ daemons: 'in-process' });
    await mkdir(at('images'));
    await writeFile(at('images', 'disk.raw'), createSeededRandom(5).bytes(3e6));
    seeder = await launch(await configure('seeder'), ['seed', at('images')]);
    await seeder.process.report('images');
    token = await showToken(seeder);
  });
  afterAll(() => cluster.stop());

  test('lets each host download an image after a single command', async () => {
    await writeFile(at('token'), `${token}\n`);
    for (const name of ['one', 'two']) {
      const { client } = await start(await configure(name), ['join', '--token-file', at('token')]);
      await fetchImage(client, { image: 'disk.raw', destination: at(name, 'copy') });
      expect((await readFile(at(name, 'copy'))).equals(await readFile(at('images', 'disk.raw')))).toBe(true);
      expect((await readdir(at(name, 'data'))).filter((file) => file.endsWith('.key'))).toEqual(['host.key']);
      const { findings: all } = await client.call(examineHost, { isThorough: false });
      expect(all.filter(({ check, level }) => level !== 'ok' && !OF_MACHINE.includes(check))).toEqual([]);
    }
  });

  test('changes nothing when run again, and preserves the settings from the first run', async () => {
    const config = await configure('again');
    const host = await start(config, ['join', token, '--zone', 'rack-07'], OWN_PROCESS);
    const written = await readFile(at('again', 'quarry.d', 'join.toml'), 'utf8');
    expect(written).toContain('rack-07');
    expect(await readFile(`/proc/${host.process.pid}/cmdline`, 'utf8')).toMatch(/^quarry join \* --zone rack-07 /);
    const { code, out } = await runInProcess(['join', token, '--config', config]);
    expect({ code, out }).toEqual({ code: 0, out: expect.stringContaining('This host has joined') });
    expect(await readFile(at('again', 'quarry.d', 'join.toml'), 'utf8')).toBe(written);
  });

  test('enables fast unshelve if it finds the Nova API on the Glance host, and otherwise changes nothing', async () => {
    await using server = createServer(({ url }, response) =>
      response.end(url === '/compute/v2.1/' ? JSON.stringify({ version: { id: 'v2.1' } }) : '{}'),
    );
    await once(server.listen(0, '127.0.0.1'), 'listening');
    const origin = `http://127.0.0.1:${(server.address() as AddressInfo).port}`;
    const args = ['join', token, '--config', await configure('fast'), '--no-start', '--fast-unshelve'];
    expect(await runInProcess(args)).toMatchObject({ code: 2, err: expect.stringContaining('--glance') });
    const refused = await runInProcess([...args, '--glance', `http://127.0.0.1:${await findFreePort()}`]);
    expect(refused).toMatchObject({ code: 2, err: expect.stringContaining('--unshelve-nova') });
    expect(existsSync(at('fast', 'quarry.d'))).toBe(false);
    const written = (): Promise<string> => readFile(at('fast', 'quarry.d', 'join.toml'), 'utf8');
    await runInProcess([...args, '--glance', `${origin}/image`]);
    expect(await written()).toContain(`[nova]\nurl = "${origin}/compute/v2.1"`);
    await runInProcess([...args, '--unshelve-nova', 'http://nova:8774/v2.1', '--unshelve-base-files', 'lazy']);
    expect(await written()).toContain('[nova]\nurl = "http://nova:8774/v2.1"\nbaseFiles = "lazy"');
    const moved = await runInProcess([...args, '--glance', 'http://other:9292']);
    expect(moved).toMatchObject({ code: 2, err: expect.stringContaining('the Glance endpoint is changing') });
  });

  test("writes settings that the daemon's user can read, regardless of the umask", async () => {
    const config = await configure('strict');
    const umask = process.umask(0o077);
    onTestFinished(() => void process.umask(umask));
    expect(await runInProcess(['join', token, '--config', config, '--no-start'])).toMatchObject({ code: 0 });
    expect((await stat(at('strict', 'quarry.d'))).mode & 0o777).toBe(0o755);
    expect((await stat(at('strict', 'quarry.d', 'join.toml'))).mode & 0o777).toBe(0o644);
  });

  test('rejects a host that belongs to another cluster unless --force is given', async () => {
    const config = await configure('foreign');
    await mkdir(at('foreign', 'data'), { mode: 0o700 });
    await copyFile(cluster.keyFile, at('foreign', 'data', 'cluster.key'));
    const refused = await runInProcess(['join', token, '--config', config]);
    expect(refused).toMatchObject({ code: 2, err: expect.stringContaining('belongs to another cluster') });
    expect(existsSync(at('foreign', 'quarry.d'))).toBe(false);
    const forced = await runInProcess(['join', token, '--config', config, '--force', '--no-start']);
    expect(forced.code).toBe(0);
    expect(await readFile(at('foreign', 'data', 'cluster.key'), 'utf8')).toBe(await readFile(cluster.keyFile, 'utf8'));
    const { client } = await start(config, ['node']);
    await fetchImage(client, { image: 'disk.raw', destination: at('foreign', 'copy') });
  });

  test.for([
    [
      'a closed port',
      'the port is closed',
      async () => ({ addresses: [`/ip4/127.0.0.1/tcp/${await findFreePort()}`] }),
    ],
    [
      'a different seeder at the address',
      'not the expected seeder',
      async () => ({ seeder: (await createIdentity(systemRandom)).peerId }),
    ],
  ] as const)('reports %s and changes nothing', async ([name, message, makeWrong]) => {
    const bad = encodeJoinToken({ ...parseJoinToken(token), ...(await makeWrong()) });
    const config = await configure(name);
    const { code, err } = await runInProcess(['join', bad, '--config', config]);
    expect({ code, err }).toEqual({ code: 4, err: expect.stringContaining(message) });
    expect(existsSync(at(name, 'quarry.d'))).toBe(false);
    expect(existsSync(at(name, 'data'))).toBe(false);
  });

  test('retries if the seeder is too busy to respond', async () => {
    const right = parseJoinToken(token);
    let connections = 0;
    const relay = createTcpServer((socket) => {
      socket.on('error', () => {});
      if ((connections += 1) === 1) return void socket.resume();
      const remote = connect(Number(right.addresses[0]?.split('/')[4]), '127.0.0.1').on('error', () => {});
      socket.pipe(remote).pipe(socket);
    });
    await once(relay.listen(0, '127.0.0.1'), 'listening');
    onTestFinished(() => void relay.close());
    const addresses = [`/ip4/127.0.0.1/tcp/${(relay.address() as AddressInfo).port}`];
    const args = ['join', encodeJoinToken({ ...right, addresses }), '--config', await configure('patient')];
    expect(await runInProcess([...args, '--no-start'])).toMatchObject({ code: 0 });
    expect(existsSync(at('patient', 'data', 'host.key'))).toBe(true);
  });

  test('reports a cluster key mismatch in quarry doctor on both hosts and in the download error', async () => {
    const { addresses } = parseJoinToken(token);
    // Write the settings directly, as a tool such as Ansible would.
    const own = `clusterKeyFile = "${cluster.keyFile}"\nbootstrap = ${JSON.stringify(addresses)}\n`;
    const host = await start(await configure('other-key', own), ['node']);
    await expect
      .poll(() => findings(host, 'connections'))
      .toMatchObject([{ level: 'error', message: expect.stringContaining('different clusters') }]);
    await expect
      .poll(() => findings(seeder, 'connections'))
      .toMatchObject([
        {
          level: 'warning',
          message: expect.stringMatching(/127\.0\.0\.1 tried to connect .* ago without a certificate for this cluster/),
        },
      ]);
    const download = fetchImage(host.client, { image: 'disk.raw', destination: at('other-key', 'copy') });
    await expect(download).rejects.toThrow('different clusters');
  });

  test('rejects an expired or revoked token without affecting hosts that have already joined', async () => {
    const [early, late] = [await configure('early'), await configure('late')];
    const joinWith = (joinToken: string, config: string) =>
      runInProcess(['join', joinToken, '--config', config, '--no-start']);
    const refusal = (why: string) => ({ code: 2, err: expect.stringContaining(why) });
    expect(await joinWith(await showToken(seeder, '--expires', '1ms'), late)).toMatchObject(refusal('has expired'));
    expect(await joinWith(token, early)).toMatchObject({ code: 0 });
    expect(await runInProcess(['join', '--revoke', '--config', seeder.config])).toMatchObject({ code: 0 });
    expect(await joinWith(token, late)).toMatchObject(refusal('was revoked'));
    expect(existsSync(at('late', 'data'))).toBe(false);

    const { client } = await start(early, ['join', token]);
    await fetchImage(client, { image: 'disk.raw', destination: at('early', 'copy') });
    token = await showToken(seeder);
    expect(await joinWith(token, late)).toMatchObject({ code: 0 });
  });

  /** Starts a separate cluster whose seeder has a fixed port. */
  const startCluster = async (name: string, options?: Launch, ...flags: readonly string[]) => {
    const config = await configure(`${name}-seeder`);
    const listen = `/ip4/127.0.0.1/tcp/${await findFreePort()}`;
    const ports = ['--listen', listen, '--bulk-listen', '/ip4/127.0.0.1/tcp/0', '--drain', '0s'];
    const startSeeder = (): Promise<Host> => start(config, ['seed', at('images'), ...ports, ...flags], options);
    const first = await startSeeder();
    const node = await start(await configure(`${name}-node`), ['join', await showToken(first)], options);
    await usesTracker(node, first);
    return { first, node, startSeeder, data: at(`${name}-seeder`, 'data') };
  };
  const usesTracker = ({ client }: Host, tracker: Host): Promise<void> =>
    until(async () => (await client.call(showStatus)).tracker?.peer === tracker.process.nodeId);

  test('recovers from the loss of the only seeder using a backup of cluster.key', async () => {
    const { first, node, startSeeder, data } = await startCluster('backup');
    const backup = await readFile(join(data, 'cluster.key'));
    await first.process.stop();
    await rm(data, { recursive: true });
    await mkdir(data, { mode: 0o700 });
    await writeFile(join(data, 'cluster.key'), backup, { mode: 0o600 });
    const restored = await startSeeder();
    await restored.process.report('images');
    await usesTracker(node, restored);
    await fetchImage(node.client, { image: 'disk.raw', destination: at('backup-node', 'copy') });

    await runInProcess(['join', await showToken(restored), '--config', node.config, '--no-start']);
    expect(await readFile(at('backup-node', 'quarry.d', 'join.toml'), 'utf8')).not.toContain(first.process.nodeId);
  });

  test('adds a second seeder with a seeder token, and keeps working after the first seeder fails', async () => {
    const { first, node } = await startCluster('second', OWN_PROCESS);
    const config = await configure('second-other');
    expect(await runInProcess(['join', await showToken(first, '--seeder'), '--config', config])).toMatchObject({
      code: 0,
    });
    const second = await start(config, ['seed', at('images'), '--drain', '0s']);
    await second.process.report('images');
    await until(async () => (await node.client.call(showStatus)).members === 3);
    await first.process.kill();
    await usesTracker(node, second);
    await fetchImage(node.client, { image: 'disk.raw', destination: at('second-node', 'copy') });
    const late = await start(await configure('second-late'), ['join', await showToken(second)]);
    await usesTracker(late, second);
  });

  test("keeps the seeder's Glance read limit across a node restart, but not after the node joins another cluster", async () => {
    const { first, node } = await startCluster('limited', OWN_PROCESS, '--origin-rate', '1MB/s');
    const limitOf = async ({ client }: Host) => (await client.call(showStatus)).originBudget?.budget.bytesPerSecond;
    for (const name of ['orders.json', 'members.json']) await until(() => existsSync(at('limited-node', 'data', name)));
    await Promise.all([first, node].map(({ process }) => process.kill()));
    expect(await readSavedShare(loadConfig({ file: node.config }))).toBe(1e6 / 2);
    const isolated = await start(node.config, ['node']);
    expect(await limitOf(isolated)).toBe(1e6);
    await isolated.process.stop();
    const moved = await start(node.config, ['join', await showToken(seeder), '--force']);
    await usesTracker(moved, seeder);
    expect(await limitOf(moved)).toBeUndefined();
  });

  test('revokes the tokens that a banned host may have seen, and does not let a local change lift the ban', async () => {
    const { first, node, startSeeder, data } = await startCluster('banned');
    const seen = await showToken(first);
    await runInProcess(['ban', node.process.nodeId, '--reason', 'compromised', '--cluster', '--config', first.config]);
    const again = await runInProcess(['join', seen, '--config', node.config, '--force', '--no-start']);
    expect(again).toMatchObject({ code: 2, err: expect.stringContaining('was revoked') });
    const unban = await runInProcess(['ban', node.process.nodeId, '--remove', '--config', first.config]);
    expect(unban).toMatchObject({ code: 2, err: expect.stringContaining('--cluster') });
    await Promise.all([node, first].map(({ process }) => process.stop()));
    await rm(join(data, 'banned.json'));
    await startSeeder();
    expect((await runInProcess(['ban', '--json', '--config', first.config])).out).toContain(node.process.nodeId);
  });

  // This test comes last, because every later node would verify the whole host list.
  test('issues certificates to 1,000 hosts with one token', { timeout: 900_000 }, async ({ signal }) => {
    const [parsed, config] = [parseJoinToken(token), loadConfig()];
    const keys = new Set<string | undefined>();
    const joinHosts = async (count: number): Promise<void> => {
      for (let host = 0; host < count; host += 1)
        keys.add(
          (await obtainKey(parsed, config, { isForced: true, hostName: 'host', clock: systemClock, signal })).file
            ?.content,
        );
    };
    await Promise.all(Array.from({ length: 20 }, () => joinHosts(50)));
    expect(keys.size).toBe(1000);
  });
});
