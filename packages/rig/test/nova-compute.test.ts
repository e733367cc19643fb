import { randomBytes } from 'node:crypto';
import { mkdir, mkdtempDisposable, rm, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { NovaCompute, runToEnd, type ImageTransfer } from '@quarry/rig';
import { expect, test } from 'vitest';
import { describeWith } from '../../../test/setup/describe-with.ts';

const { signal } = new AbortController();
const qemuImg = (...args: readonly string[]): Promise<{ readonly stdout: string }> =>
  runToEnd(['qemu-img', ...args], { signal });

describeWith(['qemu-utils'], 'Nova disk emulation', () => {
  test("creates a disk that matches the snapshot and no longer depends on the snapshot's base file", async () => {
    await using directory = await mkdtempDisposable(join(tmpdir(), 'quarry-disk-'));
    const copy = join(directory.path, 'copy');
    const nova = new NovaCompute(directory.path);
    const bytes = randomBytes(2 ** 20);
    await mkdir(join(directory.path, '_base'));
    await writeFile(nova.baseFileOf('base'), bytes);
    await writeFile(copy, bytes.fill(1, 2 ** 18, 2 ** 19));
    const transferred: string[] = [];
    const transfer: ImageTransfer = async (image, part) => {
      transferred.push(image);
      await qemuImg('convert', '-f', 'raw', '-O', 'qcow2', copy, part);
    };
    const disks = await Promise.all(['one', 'two'].map((instance) => nova.createDirectory(instance)));
    const spawning = disks.map((disk) =>
      nova.spawn({ disk, image: 'snapshot', baseImage: 'base' }, transfer, { signal }),
    );
    expect(await Promise.all(spawning)).toEqual([{ isPrepared: false }, { isPrepared: false }]);
    expect(transferred).toEqual(['snapshot']);
    await rm(nova.baseFileOf('snapshot'));
    for (const disk of disks) expect((await qemuImg('compare', '-F', 'raw', disk, copy)).stdout).toContain('identical');
  });
});
