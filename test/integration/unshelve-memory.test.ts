// The memory of a host that unshelves many large disks at once, with Nova's own code. The disks are sparse.
import { randomBytes, randomUUID } from 'node:crypto';
import { mkdir, mkdtemp, readFile, realpath, rm, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { createLifecycle } from '@quarry/runtime';
import { daemonEnvironment, daemonFlags, runToEnd, startProcess } from '@quarry/storm';
import { expect, onTestFinished, test, vi } from 'vitest';
import { showMetrics } from '../../packages/daemon/src/control/control-api.ts';
import { measureHostMemory } from '../../packages/storm/src/run/host-memory.ts';
import { startGlance } from '../glance/start-glance.ts';
import { describeWithOpenStack } from '../openstack/describe-with-openstack.ts';
import { startNovaClient } from '../openstack/nova-client.ts';
import { startNovaApi } from '../openstack/start-nova-api.ts';
import { createCluster, daemonScript } from './support/cluster.ts';
import { hasSigned, startGatewayNode } from './support/gateway-node.ts';
import { startGlanceSeeder } from './support/glance-seeder.ts';

const INSTANCES = 20;
const DISK_GIB = 20;
const { signal } = new AbortController();
const run = (...command: string[]) => runToEnd(command, { signal });

/** Writes new data into each GiB of a qcow2 disk, at this offset in MiB. */
async function writeEverywhere(disk: string, offsetMiB: number): Promise<void> {
  const data = `${disk}.data`;
  await writeFile(data, randomBytes(2 ** 18));
  const writes = Array.from({ length: DISK_GIB }, (_, gib) => `write -s ${data} ${1024 * gib + offsetMiB}M 256k`);
  await run('qemu-io', '-f', 'qcow2', ...writes.flatMap((write) => ['-c', write]), disk);
}

describeWithOpenStack(`a host with ${INSTANCES} unshelves of ${DISK_GIB} GiB at once`, () => {
  test('stays below the memory that the README names', { timeout: 900_000 }, async () => {
    const lifecycle = createLifecycle();
    const started = <Service extends { stop(): Promise<void> }>(service: Service): Service => {
      lifecycle.onClose('a service', () => service.stop());
      return service;
    };
    const root = await realpath(await mkdtemp(join(tmpdir(), 'quarry-memory-')));
    onTestFinished(async () => {
      await lifecycle.close();
      vi.unstubAllEnvs();
      await rm(root, { recursive: true });
    });
    for (const [name, value] of Object.entries(daemonEnvironment)) vi.stubEnv(name, value);
    const command = [...daemonFlags, daemonScript];
    const glance = started(await startGlance({ dir: join(root, 'glance'), signal }));
    const nova = started(await startNovaClient(root));
    const cluster = started(await createCluster({ command, directory: root }));
    const snapshots = new Map<string, string>();
    const api = started(await startNovaApi((instance) => snapshots.get(instance)));
    const identity = { userId: 'user', projectId: 'project', token: randomUUID() };

    const original = join(root, 'original');
    await run('qemu-img', 'create', '-f', 'qcow2', original, `${DISK_GIB}G`);
    await writeEverywhere(original, 1);
    const { id: base } = await glance.createImage({ name: 'original', diskFormat: 'qcow2', path: original });
    const seeder = await startGlanceSeeder(cluster, glance.url, { token: identity.token });
    await seeder.seed(base, { getsView: true });
    const shelving = await startGatewayNode(cluster, 'shelving', glance.url, seeder.joining);
    for (let number = 0; number < INSTANCES; number += 1) {
      const instance = randomUUID();
      const path = join(root, instance);
      await run('cp', original, path);
      await writeEverywhere(path, 2 + number);
      const snapshot = { path, base, instance, name: 'web-shelved', format: 'qcow2' } as const;
      snapshots.set(instance, await nova.at(shelving.url, identity).shelve(snapshot));
    }
    await hasSigned(shelving, [...snapshots.values()]);

    const instances = join(root, 'instances');
    const socket = join(root, 'placer.sock');
    await mkdir(join(instances, '_base'), { recursive: true });
    const words = ['placer', '--listen', socket, '--nova-set', `instances_path=${instances}`];
    const placer = started(startProcess('the placer', [process.execPath, ...command, ...words]));
    const flags = ['--unshelve-nova', api.url, '--unshelve-instances', instances, '--unshelve-placer', socket];
    const node = await startGatewayNode(cluster, 'unshelving', glance.url, [...seeder.joining, ...flags]);
    const compute = nova.at(node.url, identity, { DEFAULT: { instances_path: instances } });
    const unshelves = [...snapshots].map(async ([instance, snapshot]) => {
      const disk = await compute.unshelveDisk({ instance, snapshot, base, diskBytes: DISK_GIB * 2 ** 30 });
      await run('qemu-img', 'compare', '-f', 'qcow2', '-F', 'qcow2', disk.path, join(root, instance));
    });
    await Promise.all(unshelves);

    const peakMiB = await measureHostMemory([placer, node.process].map(({ pid }) => ({ pid, host: 0 })));
    process.stdout.write(`node and placer had at most ${Math.round(peakMiB)} MiB\n`);
    const readme = await readFile(join(import.meta.dirname, '../../README.md'), 'utf8');
    expect(await node.client.call(showMetrics)).toContain(`unshelve_disks_total{result="prepared"} ${INSTANCES}\n`);
    expect(peakMiB).toBeGreaterThan(100);
    expect(peakMiB).toBeLessThan(Number(/(\d+) MiB of memory/.exec(readme)?.[1]));
  });
});
