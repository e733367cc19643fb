import { execFile } from 'node:child_process';
import { existsSync } from 'node:fs';
import { readFile, rm, stat, writeFile } from 'node:fs/promises';
import { fileURLToPath } from 'node:url';
import { promisify } from 'node:util';
import { expect, test } from 'vitest';
import { describeWith } from '../../../test/setup/describe-with.ts';
import { openDiskWriter } from '../src/writer/open-disk-writer.ts';
import { createNovaHost, instance, snapshot, writerDeps } from './support/nova-host.ts';

const script = fileURLToPath(new URL('processes/killed-writer.ts', import.meta.url));
const raw = Buffer.alloc(3 * 2 ** 18, 'data');

/**
 * Calls `DiskWriter.place` in a child process that is killed before the given step. Resolves to whether it was killed.
 */
async function placeUntil(step: number, instancesPath: string, source: string): Promise<boolean> {
  const args = ['--conditions=source', script, instancesPath, source, `${step}`];
  return await promisify(execFile)(process.execPath, args).then(
    () => false,
    (error: { readonly signal?: string }) => {
      if (error.signal === 'SIGKILL') return true;
      throw error;
    },
  );
}

async function stageOf(part: string): Promise<string> {
  if (!existsSync(part)) return 'nothing';
  if (((await stat(part)).mode & 0o444) === 0) return 'write-only';
  return (await readFile(part)).equals(raw) ? 'placed' : 'wrong';
}

describeWith(['qemu-utils', 'python3'], 'disk writer crash recovery', () => {
  test('leaves no corrupt file readable by Nova when killed at any step, and cleans up once Nova gives up', async () => {
    const ends = new Set<string>();
    for (let step = 0, isKilled = true; isKilled; step += 1) {
      const host = await createNovaHost();
      const writer = openDiskWriter(host.nova, writerDeps);
      try {
        await host.spawn();
        const [source, part] = [`${host.nova.instancesPath}/source`, `${host.base(snapshot)}.part`];
        await writeFile(source, raw);
        await host.lock(snapshot);
        isKilled = await placeUntil(step, host.nova.instancesPath, source);

        ends.add(`${await stageOf(part)}${existsSync(host.disk) ? ', disk' : ''}`);

        for (const path of [source, part]) await rm(path, { force: true });
        await writer.recover();
        await expect.poll(() => host.files()).toEqual([`${instance}/disk.info`]);
      } finally {
        await writer.close();
        await host.remove();
      }
    }
    expect([...ends]).toEqual(['nothing', 'write-only', 'placed', 'placed, disk']);
  });
});
