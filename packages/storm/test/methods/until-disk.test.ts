import { randomBytes } from 'node:crypto';
import { mkdtemp, rm, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { acceptDownload, makeDisk, runToEnd } from '@quarry/rig';
import { expect, test } from 'vitest';
import { describeWith } from '../../../../test/setup/describe-with.ts';

const { signal } = new AbortController();
const qemuImg = (...args: readonly string[]): Promise<{ readonly stdout: string }> =>
  runToEnd(['qemu-img', ...args], { signal });

describeWith(['qemu-utils'], 'Nova disk emulation', () => {
  test("creates a disk that matches the snapshot and no longer depends on the snapshot's base file", async () => {
    const directory = await mkdtemp(join(tmpdir(), 'quarry-disk-'));
    try {
      const at = (name: string): string => join(directory, name);
      const files = { base: at('snapshot'), disk: at('disk'), baseImage: at('baseImage') };
      const bytes = randomBytes(2 ** 20);
      await writeFile(files.baseImage, bytes);
      bytes.fill(1, 2 ** 18, 2 ** 19);
      await writeFile(at('copy'), bytes);
      await qemuImg('convert', '-f', 'raw', '-O', 'qcow2', at('copy'), `${files.base}.part`);
      await acceptDownload(files.base, { isQcow2: true }, { signal });
      await makeDisk({ ...files, fetchBaseImage: async () => files.baseImage }, { signal });
      await rm(files.base);
      expect((await qemuImg('compare', '-F', 'raw', files.disk, at('copy'))).stdout).toContain('identical');
    } finally {
      await rm(directory, { recursive: true });
    }
  });
});
