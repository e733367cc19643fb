import { once } from 'node:events';
import { mkdir, mkdtemp, readdir, readFile, rm, writeFile } from 'node:fs/promises';
import { createServer } from 'node:net';
import type { AddressInfo } from 'node:net';
import { tmpdir } from 'node:os';
import { join, relative } from 'node:path';
import { createVirtualClock, silentLogger, systemClock, systemRandom } from '@quarry/runtime';
import { createJoinTickets, encodeJoinToken } from '@quarry/network';
import * as fc from 'fast-check';
import { expect, onTestFinished, test } from 'vitest';
import { propertyRuns } from '../../../../../test/setup/property-runs.ts';
import { newClusterKey, startNode } from '../../../../network/test/nodes.ts';
import { createTerminal } from '../../../src/cli/terminal.ts';
import { createWarnings } from '../../../src/common/warnings.ts';
import { startDaemon } from '../../../src/compose.ts';
import { openGateway } from '../../../src/gateway/open-gateway.ts';
import { loadConfig } from '../../../src/load-config.ts';
import { createProgram } from '../../../src/program/run-cli.ts';
import { readJoinedSettings } from '../../../src/features/join/join-file.ts';

async function createHost() {
  const directory = await mkdtemp(join(tmpdir(), 'quarry-join-'));
  onTestFinished(() => rm(directory, { recursive: true }));
  const clock = createVirtualClock();
  let text = '';
  const screen = { write: (part: string) => void (text += part) };
  const terminal = createTerminal({ out: screen, err: screen }, clock, { isJson: false });
  const { signal } = new AbortController();
  const clusterKey = newClusterKey();
  const network = await startNode({}, { clusterKey, role: 'seeder' });
  const seeder = network.peerId;
  const ticketDeps = { clusterKey, bans: () => [], clock, random: systemRandom };
  const tickets = createJoinTickets(ticketDeps, join(directory, 'join.key'));
  network.handleJoins(tickets.redeem);
  const ticket = await tickets.issue('node', clock.wallMs() + 1000);
  const token = encodeJoinToken({ ticket, seeder, addresses: network.addresses() });
  const file = join(directory, 'node.toml');

  /** Runs `quarry join` with these flags, and resolves to its output. */
  const runJoin = async (...flags: string[]): Promise<string> => {
    const program = createProgram({ clock, signal, extendShutdownTimeout: () => {}, terminal: () => terminal });
    await program.parseAsync(['join', token, '-c', file, ...flags], { from: 'user' });
    return text;
  };
  const joinWith = (...flags: string[]): Promise<string> => runJoin('--no-start', ...flags);
  return { directory, data: join(directory, 'data'), file, seeder, network, runJoin, joinWith };
}

test('join --no-start prints the configuration file that it wrote and the command that starts the daemon', async () => {
  const { data, file, seeder, joinWith } = await createHost();
  const text = await joinWith('--data', data);
  const written = /Wrote the configuration to (.+)\.\n/.exec(text)?.[1] ?? '';
  expect(await readFile(written, 'utf8')).toContain(seeder);
  expect(text).toContain(`quarry node -c ${file}\n`);
});

test('join writes relative paths to the configuration as absolute paths', async () => {
  const { data, file, joinWith } = await createHost();
  const socket = join(data, 'other.sock');
  await joinWith('--data', relative('.', data), '--socket', relative('.', socket));
  expect(await readJoinedSettings(file)).toMatchObject({ node: { dataDirectory: data }, control: { socket } });
});

test('join --glance enables the gateway, but keeps a previously chosen listen address', async () => {
  const { data, file, joinWith } = await createHost();
  await joinWith('--data', data, '--glance', 'http://old:9292');
  expect((await readJoinedSettings(file)).gateway?.listen).toBe('127.0.0.1:9292');
  await joinWith('--gateway', '127.0.0.1:9393');
  await joinWith('--glance', 'http://new:9292');
  expect((await readJoinedSettings(file)).gateway).toEqual({ listen: '127.0.0.1:9393', glance: 'http://new:9292' });
});

test('rejoining keeps the host key, even while the seeder is down, unless --force is given', async () => {
  const { data, network, joinWith } = await createHost();
  const keyAfter = async (...flags: string[]): Promise<string> => {
    await joinWith('--data', data, ...flags);
    return await readFile(join(data, 'host.key'), 'utf8');
  };
  const first = await keyAfter();
  expect(await keyAfter()).toBe(first);
  const forced = await keyAfter('--force');
  expect(forced).not.toBe(first);
  await network.close();
  expect(await keyAfter()).toBe(forced);
});

/** Returns the contents of every file under `directory`, and an empty string for every subdirectory. */
async function readTree(directory: string): Promise<Record<string, string>> {
  const tree: Record<string, string> = {};
  for (const entry of await readdir(directory, { recursive: true, withFileTypes: true })) {
    const path = join(entry.parentPath, entry.name);
    tree[path] = entry.isFile() ? await readFile(path, 'utf8') : '';
  }
  return tree;
}

/** Starts a real node and its gateway from the saved settings alone, as the service does, and stops them again. */
async function startAndStop(file: string): Promise<void> {
  const config = loadConfig({ file });
  const logger = silentLogger;
  const gateway = await openGateway(config, { clock: systemClock, logger, warnings: createWarnings({ logger }) });
  try {
    await (await startDaemon(config, { role: 'node', logger, gateway })).close();
  } finally {
    await gateway?.giveUp();
  }
}

const LOOPBACK = '/ip4/127.0.0.1/tcp/0';
const GLANCE = 'http://127.0.0.1:1';

test('whatever join accepts, a daemon starts with, and whatever it rejects leaves all files unchanged', async () => {
  const { directory, data, file, joinWith } = await createHost();
  /** Usually generates nothing or a valid value, so that many combinations are accepted. */
  const choose = (valid: string[], doubtful: string[]) =>
    fc.oneof(
      { weight: 5, arbitrary: fc.constant(undefined) },
      { weight: 4, arbitrary: fc.constantFrom(...valid) },
      { weight: 2, arbitrary: fc.constantFrom(...doubtful) },
    );
  const anyFlags = fc.record({
    zone: choose(['rack-7', 'zone "7"'], ['', 'a\nb', 'é'.repeat(33)]),
    listen: choose(
      [LOOPBACK, '/dns/localhost/tcp/0'],
      ['', 'a:1', '/tcp/0', '/ip4/192.0.2.1/tcp/0', '/ip4/127.0.0.1/udp/0', '/ip4/127.0.0.1/tcp/65535', `${LOOPBACK},`],
    ),
    glance: choose(
      [GLANCE, `${GLANCE}/v2/`],
      ['', 'controller:9292', 'http://a:b@c', `${GLANCE}?a`, 'http://127.0.0.1:0'],
    ),
    gateway: choose(['127.0.0.1:0', ''], ['nonsense', '192.0.2.1:0', '127.0.0.1:65536']),
    'unshelve-nova': choose([`${GLANCE}/v2.1`], ['', 'nova:8774']),
    'unshelve-base-files': choose(['whole', 'auto'], ['', 'eager']),
    socket: choose([join(directory, 'other.sock')], [join(directory, 's'.repeat(108)), join(directory, 'missing/s')]),
  });
  const anyDropIn = choose(
    ['cache.maxBytes = "1KiB"', 'node.zone = "other"'],
    [
      'cache.maxBytes = 20',
      'control.metricsListen = "nonsense"',
      'network.announce = ["nonsense"]',
      'network.bulkListen = ["/tcp/0"]',
      'network.bootstrap = ["/ip4/127.0.0.1/tcp/1/p2p/nobody"]',
      'watch.hours = ["at night"]',
      `origin.caFile = "${file}"`,
    ],
  );
  const counts = { accepted: 0, rejected: 0 };
  const property = fc.property(anyFlags, anyDropIn, fc.boolean(), async (flags, dropIn = '', hasJoined) => {
    const dropIns = join(directory, 'node.d');
    for (const path of [data, dropIns]) await rm(path, { recursive: true, force: true });
    const own = [`node.dataDirectory = "${data}"`, `network.listen = ["${LOOPBACK}"]`];
    // These keep the daemon away from fixed ports and from this machine's Nova directory.
    own.push('gateway.listen = "127.0.0.1:0"', `gateway.glance = "${GLANCE}"`, `nova.instancesPath = "${data}"`);
    await writeFile(file, own.join('\n'));
    if (hasJoined) await joinWith();
    await mkdir(dropIns, { recursive: true });
    await writeFile(join(dropIns, 'local.toml'), dropIn);
    const before = await readTree(directory);
    const args = Object.entries(flags).flatMap(([name, value]) => (value === undefined ? [] : `--${name}=${value}`));
    const [outcome] = await Promise.allSettled([joinWith('--force', ...args)]);
    counts[outcome.status === 'fulfilled' ? 'accepted' : 'rejected'] += 1;
    if (outcome.status === 'fulfilled') return await startAndStop(file);
    expect(outcome.reason).toMatchObject({ code: expect.stringMatching(/^(CLI_BAD_ARGUMENT|CONFIG_BAD_VALUE)$/) });
    expect(await readTree(directory)).toEqual(before);
  });
  await fc.assert(property, { numRuns: propertyRuns(80) });
  expect(counts.accepted).toBeGreaterThan(0);
  expect(counts.rejected).toBeGreaterThan(0);
});

test.for([
  [['--glance', 'controller:9292'], 'http://'],
  [['--glance', 'http://127.0.0.1:9292'], 'the gateway itself'],
  [['--glance', 'http://localhost:9393', '--gateway', '0.0.0.0:9393'], 'the gateway itself'],
  [['--glance', ''], '--glance'],
  [['--glance', 'http://admin:secret@controller:9292'], /^gateway.glance must not contain a user name or password/],
  [['--glance', GLANCE, '--gateway', '127.0.0.1:4748'], 'same port as network.bulkListen'],
  [['--glance', GLANCE, '--gateway', '192.0.2.1:9292'], "one of this host's addresses"],
  [['--listen', '/ip4/192.0.2.1/tcp/4747'], "one of this host's addresses"],
  [['--listen', 'nonsense'], 'network.listen'],
  [['--unshelve-nova', 'controller:8774'], 'nova.url'],
  [['--socket', '/nonexistent/control.sock'], '/nonexistent'],
  [['--socket', `/tmp/${'s'.repeat(108)}`], 'longer than 107 bytes'],
] as const)('join rejects %j before it contacts the seeder', async ([flags, reason]) => {
  const { directory, data, network, joinWith } = await createHost();
  await network.close();
  const before = await readTree(directory);
  await expect(joinWith('--data', data, ...flags)).rejects.toThrow(reason);
  expect(await readTree(directory)).toEqual(before);
});

test('join rejects a flag that a later drop-in file would override', async () => {
  const { directory, data, joinWith } = await createHost();
  await mkdir(join(directory, 'node.d'));
  await writeFile(join(directory, 'node.d', 'local.toml'), 'node.zone = "b"');
  await expect(joinWith('--data', data, '--zone', 'a')).rejects.toThrow('sets node.zone');
  await expect(joinWith('--data', data, '--zone', 'b')).resolves.toContain('Wrote');
});

test('join writes no key if it cannot write the settings', async () => {
  const { directory, data, file, joinWith } = await createHost();
  await writeFile(file, '');
  const before = await readTree(directory);
  await expect(joinWith('--data', data, '-c', join(file, 'node.toml'))).rejects.toThrow('cannot write');
  expect(await readTree(directory)).toEqual(before);
});

test('join rejects a port that is in use if it is about to start the daemon', async () => {
  const { data, runJoin, joinWith } = await createHost();
  await using server = createServer();
  await once(server.listen(0, '127.0.0.1'), 'listening');
  const flags = ['--data', data, '--listen', `/ip4/127.0.0.1/tcp/${(server.address() as AddressInfo).port}`];
  await expect(runJoin(...flags)).rejects.toThrow('Choose a free port');
  await expect(joinWith(...flags)).resolves.toContain('Wrote');
});
