// Freezes the file system of a node's data directory, and thaws it only after the test has passed or failed. Anything
// that waits for the disk therefore waits forever.
import { execFileSync, spawnSync } from 'node:child_process';
import { createHash, randomBytes } from 'node:crypto';
import { once } from 'node:events';
import { closeSync } from 'node:fs';
import { readdir, readFile } from 'node:fs/promises';
import { createServer } from 'node:http';
import type { IncomingMessage, ServerResponse } from 'node:http';
import type { AddressInfo } from 'node:net';
import { join } from 'node:path';
import { buffer } from 'node:stream/consumers';
import { fileURLToPath } from 'node:url';
import { gzipSync } from 'node:zlib';
import { awaitListed, createCluster, daemonScript, findFreePort, flagArgs, until } from '@quarry/rig';
import { callLibc, native } from '@quarry/runtime/linux';
import { expect, onTestFinished, test } from 'vitest';
import { describeIf } from '../setup/describe-with.ts';
import { startSmallGlance } from './support/small-glance.ts';

const FULL_WRITE_BUFFER = fileURLToPath(
  new URL('../../packages/cache/test/processes/full-write-buffer.ts', import.meta.url),
);
/** More than the gateway buffers in memory. */
const LARGE_BYTES = 40 * 2 ** 20;
const GIVE_UP_MS = 90_000;

/**
 * A proxy that makes the node use everything that could need the thread pool: it has a host name, closes each
 * connection, and compresses image metadata.
 */
async function startProxy(glanceUrl: string): Promise<string> {
  const forward = async (request: IncomingMessage, response: ServerResponse): Promise<void> => {
    const { method = 'GET', url } = request;
    response.setHeader('connection', 'close');
    if (method === 'DELETE') return void response.writeHead(204).end();
    const body = method === 'PUT' ? await buffer(request) : null;
    const answer = await fetch(`${glanceUrl}${url}`, { method, body });
    const bytes = Buffer.from(await answer.arrayBuffer());
    if (answer.headers.get('content-type') !== 'application/json')
      return void response.writeHead(answer.status).end(bytes);
    response.writeHead(answer.status, { 'content-type': 'application/json', 'content-encoding': 'gzip' });
    response.end(gzipSync(bytes));
  };
  const server = createServer((request, response) => void forward(request, response).catch(() => response.destroy()));
  await once(server.listen(0, '127.0.0.1'), 'listening');
  onTestFinished(() => server.close().closeAllConnections());
  return `http://localhost:${(server.address() as AddressInfo).port}`;
}

/** Binds a Unix datagram socket, as systemd does for notifications. Returns a list that grows as messages arrive. */
function receiveDatagrams(path: string): readonly string[] {
  const [AF_UNIX, SOCK_DGRAM, MSG_DONTWAIT] = [1, 2, 0x40];
  const address = Buffer.from(`\0\0${path}`);
  address.writeUInt16LE(AF_UNIX);
  const socket = callLibc('int socket(int, int, int)', AF_UNIX, SOCK_DGRAM, 0);
  callLibc('int bind(int, void *, int)', socket, address, address.length);
  const receive = native().libc.func('long recv(int, void *, size_t, int)');
  const messages: string[] = [];
  const timer = setInterval(() => {
    const bytes = Buffer.alloc(4096);
    const length = Number(receive(socket, bytes, bytes.length, MSG_DONTWAIT));
    if (length > 0) messages.push(bytes.toString('utf8', 0, length));
  }, 50);
  onTestFinished(() => {
    clearInterval(timer);
    closeSync(socket);
  });
  return messages;
}

async function startHost({ poolThreads }: { readonly poolThreads: number }) {
  const cluster = await createCluster();
  onTestFinished(() => cluster.stop());
  const shell = (script: string): void => void execFileSync('sh', ['-ec', script], { cwd: cluster.root });
  shell('mkdir host; truncate -s 2G disk; mkfs.ext4 -q disk; mount -o loop disk host');
  onTestFinished(() => shell('fsfreeze --unfreeze host 2> /dev/null || true; umount --lazy host'));
  const glance = await startSmallGlance([]);
  onTestFinished(() => glance.stop());

  const systemd = { NOTIFY_SOCKET: join(cluster.root, 'notify.sock'), WATCHDOG_USEC: '2000000' };
  const notifications = receiveDatagrams(systemd.NOTIFY_SOCKET);
  const env = { ...process.env, ...systemd, UV_THREADPOOL_SIZE: `${poolThreads}` };
  const gateway = `127.0.0.1:${await findFreePort()}`;
  // With this stall timeout, the node keeps using the cache although its disk hangs.
  const flags = flagArgs({ gateway, glance: await startProxy(glance.url), 'gateway-stall': '30m', 'min-free': '0' });
  // A node that prepares disks reads more files.
  flags.push('--unshelve-base-files', 'whole', '--unshelve-instances', join(cluster.root, 'instances'));
  const node = await cluster.startNode('host', flags, { command: ['--import', FULL_WRITE_BUFFER, daemonScript], env });

  const send = (method: string, path: string, body: Buffer | null = null): Promise<Response> =>
    fetch(`http://${gateway}/v2/images/${path}`, {
      method,
      body,
      headers: { 'content-type': 'application/octet-stream', 'x-auth-token': 'tenant' },
      signal: AbortSignal.timeout(GIVE_UP_MS),
    });
  const tasks = `/proc/${node.process.pid}/task`;
  return {
    node,
    freeze: () => shell('fsfreeze --freeze host'),
    /** Sends a request that is not expected to finish while the disk is frozen. */
    begin: (method: string, path: string): void => void send(method, path).catch(() => {}),
    /** Sends the requests of Nova's upload, and checks that Glance has the data. */
    async shelve(bytes: number): Promise<string> {
      const id = glance.queueSnapshot();
      const data = randomBytes(bytes);
      expect(await (await send('GET', id)).json()).toMatchObject({ status: 'queued' });
      expect((await send('PUT', `${id}/file`, data)).status).toBe(204);
      const hash = createHash('sha512').update(data).digest('hex');
      expect(await (await send('GET', id)).json()).toMatchObject({ status: 'active', os_hash_value: hash });
      return id;
    },
    async hasBlockedThread(): Promise<boolean> {
      const read = (id: string) => readFile(join(tasks, id, 'stat'), 'utf8').catch(() => ''); // the thread has exited
      return (await Promise.all((await readdir(tasks)).map(read))).some((stat) => stat.includes(') D '));
    },
    countWatchdogPings: (): number => notifications.filter((message) => message === 'WATCHDOG=1').length,
    hasNotified: (line: string): boolean => notifications.some((message) => message.split('\n').includes(line)),
  };
}

const hasLoopDevice = process.getuid?.() === 0 && spawnSync('losetup', ['--find']).status === 0;

describeIf(hasLoopDevice ? [] : ['permission to attach a loop device'], 'a frozen cache disk', () => {
  test('does not fail a shelve while LevelDB waits for the disk with its mutex held', async () => {
    const host = await startHost({ poolThreads: 64 });
    const [deleted, other] = [await host.shelve(2 ** 21), await host.shelve(2 ** 21)];
    await awaitListed(host.node, [deleted, other]);
    host.freeze();
    host.begin('DELETE', deleted);
    await until(() => host.hasBlockedThread());
    // The first shelve stalls for seconds, by which time the deletion has reached the index.
    await host.shelve(LARGE_BYTES);
    host.begin('GET', `${other}/file`);
    await host.shelve(2 ** 21);
  });

  test('does not fail a shelve or stop the watchdog pings after it has exhausted the thread pool', async () => {
    const host = await startHost({ poolThreads: 1 });
    await until(() => host.hasNotified('READY=1'));
    await host.shelve(2 ** 21);
    host.freeze();
    await until(() => host.hasBlockedThread());
    await host.shelve(LARGE_BYTES);
    const pings = host.countWatchdogPings();
    await until(() => host.countWatchdogPings() > pings + 1);
  });

  test('does not block a node that is asked to stop, although its control socket is on that disk', async () => {
    const host = await startHost({ poolThreads: 64 });
    host.freeze();
    host.node.process.signal('SIGTERM');
    await until(() => host.hasNotified('STOPPING=1'));
    await host.shelve(2 ** 21);
  });
});
