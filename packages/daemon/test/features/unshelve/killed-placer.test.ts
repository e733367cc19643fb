import { execFile } from 'node:child_process';
import { existsSync } from 'node:fs';
import { readFile, rm, stat, writeFile } from 'node:fs/promises';
import { fileURLToPath } from 'node:url';
import { promisify } from 'node:util';
import { silentLogger, systemClock } from '@quarry/runtime';
import { expect, test } from 'vitest';
import { describeWith } from '../../../../../test/setup/describe-with.ts';
import { openPlacer } from '../../../src/features/unshelve/placer/open-placer.ts';
import { createNovaHost, instance, qcow2Of, snapshot } from './nova-host.ts';

const script = fileURLToPath(new URL('../../processes/killed-placer.ts', import.meta.url));
const raw = Buffer.alloc(3 * 2 ** 18, 'data');

/** Returns whether the process was killed. */
async function placeUntil(step: number, instancesPath: string, source: string): Promise<boolean> {
  const words = ['--conditions=source', script, instancesPath, source, `${step}`];
  return await promisify(execFile)(process.execPath, words).then(
    () => false,
    (error: { readonly signal?: string }) => {
      if (error.signal === 'SIGKILL') return true;
      throw error;
    },
  );
}

describeWith(['qemu-utils'], 'a placer that is killed before any of its steps', () => {
  test('leaves nothing wrong that Nova can read, and nothing at all once Nova has given up', async () => {
    const ends = new Set<string>();
    for (let step = 0, isKilled = true; isKilled; step += 1) {
      const host = await createNovaHost();
      const placer = openPlacer(host.nova, { clock: systemClock, logger: silentLogger });
      try {
        await host.spawn();
        const [source, part] = [`${host.nova.instancesPath}/source`, `${host.base(snapshot)}.part`];
        await writeFile(source, qcow2Of(raw));
        isKilled = await placeUntil(step, host.nova.instancesPath, source);

        const isSealed = ((await stat(part)).mode & 0o444) === 0;
        const isPlaced = !isSealed && (await readFile(part)).equals(raw);
        ends.add(`${isSealed ? 'sealed' : isPlaced ? 'placed' : 'claimed'}${existsSync(host.disk) ? ', disk' : ''}`);

        for (const path of [source, part]) await rm(path);
        await placer.recover();
        await expect.poll(() => host.files()).toEqual([`${instance}/disk.info`]);
      } finally {
        await placer.close();
        await host.remove();
      }
    }
    expect([...ends]).toEqual(['claimed', 'sealed', 'placed', 'placed, disk']);
  });
});
