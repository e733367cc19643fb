import { spawnSync } from 'node:child_process';
import { chmod, copyFile, mkdir, readdir, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { createCluster, daemonScript, runQuarry, type Cluster, type Member, type Outcome } from '@quarry/rig';
import type { HealthSummary } from '@quarry/summaries';
import { createSeededRandom } from '@quarry/runtime';
import { afterAll, beforeAll, describe, expect, test } from 'vitest';
import { describeIf } from '../setup/describe-with.ts';
import { diskBytes } from './support/disk-bytes.ts';
import { showHealth } from '../../packages/daemon/src/control/control-api.ts';
import { fetchImage } from '../../packages/daemon/src/features/fetch/fetch-image.ts';

const seen = ({ out }: Outcome): HealthSummary => JSON.parse(out) as HealthSummary;
const of = (health: HealthSummary, check: string): HealthSummary['findings'] =>
  health.findings.filter((finding) => finding.check === check);

describe('quarry doctor', () => {
  let cluster: Cluster;
  let seeder: Member;
  let node: Member;
  const at = (...path: string[]): string => join(cluster.root, ...path);
  beforeAll(async () => {
    cluster = await createCluster();
    await mkdir(at('store'));
    await writeFile(at('store', 'one'), diskBytes(createSeededRandom(9), 1e6));
    seeder = await cluster.startSeeder([at('store')]);
    const flags = ['--bootstrap', seeder.address, '--cache-size', '50MB', '--origin-rate', '1GB/s'];
    node = await cluster.startNode('node', flags);
    await fetchImage(node.client, { image: 'one', destination: at('one') });
  });
  afterAll(() => cluster.stop());

  test("checks a running daemon from within the daemon's process, and leaves no files behind", async () => {
    const outcome = await runQuarry(['doctor', '--json', '--data', node.directory]);
    const health = seen(outcome);
    const ofMachine = ['disk-space', 'file-descriptors', 'file-system'];
    expect(health.findings.filter(({ check, level }) => level !== 'ok' && !ofMachine.includes(check))).toMatchObject([
      { check: 'key', message: expect.stringContaining('this node holds the cluster key') },
    ]);
    expect(outcome.code).toBe({ ok: 0, warning: 1, error: 2 }[health.level]);
    expect(of(health, 'members')).toMatchObject([{ message: expect.stringContaining('1 other host') }]);
    expect(of(health, 'versions')).toMatchObject([{ message: expect.stringContaining('all hosts') }]);
    expect(of(health, 'clock')).toMatchObject([{ message: expect.stringContaining('the clock was not checked') }]);
    expect(of(health, 'reachability')).toMatchObject([{ message: expect.stringContaining('1 of 1 other host') }]);
    expect((await readdir(node.directory)).filter((name) => name.startsWith('.doctor'))).toEqual([]);
  });

  test('runs the same checks for the console, except those that connect to other hosts', async () => {
    const displayed = await node.client.call(showHealth);
    const { findings } = seen(await runQuarry(['doctor', '--quick', '--json', '--data', node.directory]));
    expect(displayed.findings.map(({ check }) => check)).toEqual(findings.map(({ check }) => check));
    expect(displayed.findings.map(({ check }) => check)).not.toContain('reachability');
  });

  test('describes problems and their fixes when no daemon is running, and exits with code 2', async () => {
    const keyFile = at('loose.key');
    await copyFile(cluster.keyFile, keyFile);
    await chmod(keyFile, 0o644);
    const port = /\/tcp\/(\d+)/.exec(seeder.address)?.[1];
    const { code, out } = await runQuarry([
      'doctor',
      '--quick',
      '--data',
      at('nobody'),
      '--cluster-key-file',
      keyFile,
      '--listen',
      `/ip4/127.0.0.1/tcp/${port}`,
      '--bulk-listen',
      '/ip4/127.0.0.1/tcp/0',
    ]);
    expect(code).toBe(2);
    expect(out).toContain('ERROR   key: ');
    expect(out).toContain('chmod 640');
    expect(out).toMatch(/ERROR {3}ports: cannot listen on 127\.0\.0\.1:\d+ \(network\.listen\): EADDRINUSE/);
    expect(out).toContain('WARNING daemon: no daemon is running');
    expect(out).not.toContain('ok      ');
  });

  // These `unshare` arguments mount a full tmpfs that only the child process can see. Root is not required if the
  // kernel allows user namespaces.
  const small = [
    '--map-root-user',
    '--mount',
    'sh',
    '-c',
    'mount -t tmpfs -o size=4m tmpfs "$0" && head -c 8m /dev/zero >"$0/full" 2>/dev/null; exec "$@"',
  ];
  const canMount = spawnSync('unshare', [...small, '/tmp', 'true']).status === 0;
  describeIf(canMount ? [] : ['permission to mount a small disk'], 'a full disk', () => {
    test('reports a full disk as an error', async () => {
      await mkdir(at('disk'));
      const args = ['doctor', '--json', '--data', at('disk'), '--cluster-key-file', cluster.keyFile];
      const { stdout, status } = spawnSync('unshare', [
        ...small,
        at('disk'),
        process.execPath,
        '--conditions=source',
        daemonScript,
        ...args,
      ]);
      const health = JSON.parse(String(stdout)) as HealthSummary;
      expect(status).toBe(2);
      expect(of(health, 'disk-space')).toMatchObject([
        { level: 'error', message: expect.stringContaining('the disk is full') },
      ]);
      expect(of(health, 'file-system')).toMatchObject([
        { level: 'warning', message: expect.stringContaining('tmpfs') },
        { level: 'error', message: expect.stringContaining('ENOSPC') },
      ]);
    });
  });
});
