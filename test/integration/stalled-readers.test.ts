import { execFileSync, spawn, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import { open, readFile, writeFile } from 'node:fs/promises';
import { connect, createServer } from 'node:net';
import type { AddressInfo } from 'node:net';
import { join } from 'node:path';
import type { Readable } from 'node:stream';
import {
  createCluster,
  daemonScript,
  findFreePort,
  flagArgs,
  nodeCommand,
  startGatewayNode,
  type Cluster,
} from '@quarry/rig';
import { afterAll, beforeAll, expect, onTestFinished, test } from 'vitest';
import { openConsole } from '../../packages/daemon/src/control/control-api.ts';
import { describeIf } from '../setup/describe-with.ts';
import { newImage, startSmallGlance } from './support/small-glance.ts';

/**
 * Python snippets that set `out` to a file descriptor on which every write blocks. The daemon inherits the other end,
 * which is never read.
 */
const STALLED = {
  'a full pipe': 'unread, out = os.pipe(); os.write(out, bytes(fcntl.fcntl(out, fcntl.F_GETPIPE_SZ)))',
  'a stopped terminal': 'unread, out = os.openpty(); termios.tcflow(out, termios.TCOOFF)',
};

const image = newImage(1);
let cluster: Cluster;
let glance: Awaited<ReturnType<typeof startSmallGlance>>;
beforeAll(async () => {
  cluster = await createCluster();
  glance = await startSmallGlance([image]);
});
afterAll(async () => {
  await cluster.stop();
  glance.stop();
});

async function download(url: string): Promise<void> {
  const response = await fetch(`${url}/v2/images/${image.id}/file`, { headers: { 'x-auth-token': 'token' } });
  expect(Buffer.from(await response.arrayBuffer()).equals(image.bytes)).toBe(true);
}

async function startNode(output: 'pipe' | number, wrapper: readonly string[] = [], more: readonly string[] = []) {
  const port = await findFreePort();
  const metricsAddress = `127.0.0.1:${await findFreePort()}`;
  const flags = flagArgs({
    data: join(cluster.root, String(port)),
    'cluster-key-file': cluster.keyFile,
    listen: '/ip4/127.0.0.1/tcp/0',
    gateway: `127.0.0.1:${port}`,
    glance: glance.url,
    'metrics-listen': metricsAddress,
  });
  const [file = '', ...args] = [...wrapper, ...nodeCommand(daemonScript, 'node', ...flags, ...more)];
  // With a single pool thread, a log write that blocked the pool would hang the daemon.
  const env = { ...process.env, UV_THREADPOOL_SIZE: '1' };
  const child = spawn(file, args, { stdio: ['ignore', output, output], env });
  onTestFinished(() => void child.kill('SIGKILL'));
  const countDropped = async (): Promise<number> => {
    const metrics = await (await fetch(`http://${metricsAddress}/metrics`)).text();
    return Number(/^quarry_log_lines_dropped_total (\d+)$/m.exec(metrics)?.[1]);
  };
  await expect.poll(countDropped).toBe(0);
  const stop = async (): Promise<void> => {
    child.kill('SIGTERM');
    expect(await once(child, 'exit')).toEqual([0, null]);
  };
  return { child, url: `http://127.0.0.1:${port}`, countDropped, stop };
}

test.each(Object.entries(STALLED))('starts, serves and stops a node whose log output is %s', async (_, stall) => {
  const script = `import fcntl, os, sys, termios; ${stall}
os.set_inheritable(unread, True); os.dup2(out, 1); os.dup2(out, 2); os.execvp(sys.argv[1], sys.argv[1:])`;
  const node = await startNode('pipe', ['python3', '-c', script]);
  await download(node.url);
  await node.stop();
});

const hasLoopDevice = process.getuid?.() === 0 && spawnSync('losetup', ['--find']).status === 0;

describeIf(hasLoopDevice ? [] : ['permission to attach a loop device'], 'a hung log disk', () => {
  test('does not keep a node from starting, serving or stopping, and only delays its log lines', async () => {
    const shell = (script: string): void => void execFileSync('sh', ['-ec', script], { cwd: cluster.root });
    shell('mkdir logs; truncate -s 8M disk; mkfs.ext4 -q disk; mount -o loop disk logs');
    onTestFinished(() => shell('umount --lazy logs'));
    const path = join(cluster.root, 'logs', 'log');
    await using log = await open(path, 'a');
    shell('fsfreeze --freeze logs');
    onTestFinished(() => shell('fsfreeze --unfreeze logs 2> /dev/null || true'));
    const node = await startNode(log.fd);
    await download(node.url);
    await node.stop();
    shell('fsfreeze --unfreeze logs');
    await expect.poll(() => readFile(path, 'utf8')).toContain('image served');
  });
});

test('keeps serving while nothing reads the log socket, and reports the number of dropped lines', async () => {
  const config = join(cluster.root, 'quarry.toml');
  await writeFile(config, '');
  const node = await startNode('pipe', [], ['-c', config]);
  await once(node.child.stdout as Readable, 'data'); // the SIGHUP handler is now installed
  // Every reload logs this invalid value, which fills the socket.
  await writeFile(config, `log.level = "${'x'.repeat(100_000)}"`);
  do node.child.kill('SIGHUP');
  while ((await node.countDropped()) === 0);
  await download(node.url);
  let log = '';
  node.child.stderr?.on('data', (part: Buffer) => (log += part.toString()));
  const reported = (): number => Number(/"lines":(\d+),"msg":"dropped log lines/.exec(log)?.[1]);
  await expect.poll(reported).toBeGreaterThan(0);
  expect(await node.countDropped()).toBe(reported());
  await node.stop();
});

test('does not let a stalled trace collector, metrics client or console client block downloads or shutdown', async () => {
  const collector = createServer((socket) => socket.on('error', () => {}).resume()); // never responds
  await once(collector.listen(0, '127.0.0.1'), 'listening');
  onTestFinished(() => void collector.close());
  const metricsPort = await findFreePort();
  const flags = flagArgs({
    'metrics-listen': `127.0.0.1:${metricsPort}`,
    'trace-endpoint': `http://127.0.0.1:${(collector.address() as AddressInfo).port}/v1/traces`,
  });
  const node = await startGatewayNode(cluster, 'watched', glance.url, flags);
  const { port } = await node.client.call(openConsole, { name: 'carl', role: 'read' });
  const readers = [
    { socket: connect(metricsPort, '127.0.0.1'), path: '/metrics' },
    { socket: connect(join(node.directory, 'control.sock')), path: '/metrics' },
    { socket: connect(port, '127.0.0.1'), path: '/page.js' },
  ];
  for (const { socket, path } of readers) {
    onTestFinished(() => void socket.destroy());
    socket.on('error', () => {}); // shutdown resets the connection
    socket.write(`${`GET ${path} HTTP/1.1\r\nHost: localhost\r\n\r\n`.repeat(15)}GET /unfinished`);
    await once(socket, 'readable');
  }
  await Promise.all([download(node.url), once(collector, 'connection')]);
  await download(node.url);
  node.process.signal('SIGTERM');
  await node.process.ended;
});
