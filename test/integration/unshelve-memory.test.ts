// Measures the memory of a host that unshelves many large, sparse disks concurrently, using real Nova code.
import { randomBytes } from 'node:crypto';
import { readFile, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { daemonFlags, hasSigned, nodeEnvironment, runToEnd } from '@quarry/rig';
import { expect, onTestFinished, test, vi } from 'vitest';
import { showMetrics } from '../../packages/daemon/src/control/control-api.ts';
import { measureHostMemory } from '../../packages/storm/src/run/host-memory.ts';
import { describeWithOpenStack } from '../openstack/describe-with-openstack.ts';
import { startUnshelveSite } from './support/unshelve-site.ts';
import type { Shelved } from './support/unshelve-site.ts';

const INSTANCES = 20;
const DISK_GIB = 20;
const { signal } = new AbortController();
const run = (...command: string[]) => runToEnd(command, { signal });

/** Writes random data at `offsetMiB` within each GiB of a qcow2 disk. */
async function writeEverywhere(disk: string, offsetMiB: number): Promise<void> {
  const data = `${disk}.data`;
  await writeFile(data, randomBytes(2 ** 18));
  const writes = Array.from({ length: DISK_GIB }, (_, gib) => `write -s ${data} ${1024 * gib + offsetMiB}M 256k`);
  await run('qemu-io', '-f', 'qcow2', ...writes.flatMap((write) => ['-c', write]), disk);
}

describeWithOpenStack(`a host with ${INSTANCES} concurrent unshelves of ${DISK_GIB} GiB disks`, () => {
  test('uses less memory than the README specifies', { timeout: 900_000 }, async () => {
    for (const [name, value] of Object.entries(nodeEnvironment)) vi.stubEnv(name, value);
    onTestFinished(() => void vi.unstubAllEnvs());
    const site = await startUnshelveSite({ nodeFlags: daemonFlags });
    const { root, node, writer } = site;

    const baseImage = join(root, 'baseImage');
    await run('qemu-img', 'create', '-f', 'qcow2', baseImage, `${DISK_GIB}G`);
    await writeEverywhere(baseImage, 1);
    const base = await site.publish(baseImage);
    const shelved: Shelved[] = [];
    for (let number = 0; number < INSTANCES; number += 1) {
      const path = join(root, `disk-${number}`);
      await run('cp', baseImage, path);
      await writeEverywhere(path, 2 + number);
      shelved.push(await site.shelve(path, base));
    }
    const snapshots = shelved.map(({ snapshot }) => snapshot);
    await hasSigned(site.shelving, snapshots);
    await Promise.all(shelved.map((instance) => site.unshelve(instance, DISK_GIB * 2 ** 30)));

    const peakMiB = await measureHostMemory([writer, node.process].map(({ pid }) => ({ pid, host: 0 })));
    process.stdout.write(`peak memory of the node and the disk writer: ${Math.round(peakMiB)} MiB\n`);
    const readme = await readFile(join(import.meta.dirname, '../../README.md'), 'utf8');
    expect(await node.client.call(showMetrics)).toContain(`unshelve_disks_total{result="prepared"} ${INSTANCES}\n`);
    expect(peakMiB).toBeGreaterThan(100);
    expect(peakMiB).toBeLessThan(Number(/(\d+) MiB of memory/.exec(readme)?.[1]));
  });
});
