import { mkdtemp, readFile, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join, relative } from 'node:path';
import { createVirtualClock, systemRandom } from '@quarry/runtime';
import { createJoinTickets, encodeJoinToken } from '@quarry/network';
import { expect, onTestFinished, test } from 'vitest';
import { newClusterKey, startNode } from '../../../../network/test/nodes.ts';
import { createTerminal } from '../../../src/cli/terminal.ts';
import { createProgram } from '../../../src/program/run-cli.ts';
import { readJoinedSettings } from '../../../src/features/join/join-cluster.ts';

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

  /** Runs `quarry join --no-start` with these flags, and resolves to its output. */
  const joinWith = async (...flags: string[]): Promise<string> => {
    const program = createProgram({ clock, signal, extendShutdownTimeout: () => {}, terminal: () => terminal });
    await program.parseAsync(['join', token, '--no-start', '-c', file, ...flags], { from: 'user' });
    return text;
  };
  return { data: join(directory, 'data'), file, seeder, network, joinWith };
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
