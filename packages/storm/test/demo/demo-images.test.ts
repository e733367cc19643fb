import { appendFile, mkdir, mkdtemp, rm, symlink, truncate, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { makeImages, runToEnd } from '@quarry/rig';
import { afterAll, beforeAll, expect, onTestFinished, test, vi } from 'vitest';
import { describeWith } from '../../../../test/setup/describe-with.ts';
import { ownImages } from '../../src/demo/demo-images.ts';

const DATA_BYTES = 2 * 2 ** 20;

describeWith(['qemu-utils'], "the demo's inspection of the user's images", () => {
  let directory: string;
  const at = (name: string): string => join(directory, name);
  const inspect = (...names: string[]) => ownImages(names.map(at));
  const convert = (name: string, ...options: string[]) =>
    runToEnd(['qemu-img', 'convert', ...options, at('base.qcow2'), at(name)]);

  beforeAll(async () => {
    directory = await mkdtemp(join(tmpdir(), 'quarry-demo-images-'));
    await makeImages({ dir: directory, seed: 1, baseBytes: DATA_BYTES, snapshots: 1 });
    await convert('compressed.qcow2', '-c', '-O', 'qcow2');
    await convert('disk.vmdk', '-O', 'vmdk');
    await convert('subclusters.qcow2', '-O', 'qcow2', '-o', 'extended_l2=on');
    await convert('truncated.qcow2', '-O', 'qcow2');
    await truncate(at('truncated.qcow2'), DATA_BYTES / 2);
    await runToEnd(['qemu-img', 'create', '-f', 'qcow2', '-F', 'qcow2', '-b', at('base.qcow2'), at('overlay.qcow2')]);
    await mkdir(at('directory'));
    await writeFile(at('empty'), '');
    await writeFile(at('disk.raw.xz'), Buffer.alloc(1024));
    await symlink(at('base.qcow2'), at('link'));
  });
  afterAll(() => rm(directory, { recursive: true }));

  test.for(['compat=0.10', 'cluster_size=4k', 'cluster_size=128k', 'compression_type=zstd'])(
    'measures the data of a qcow2 image with %s, whether or not it is compressed',
    async (option) => {
      await convert('plain', '-O', 'qcow2', '-o', option);
      await convert('packed', '-c', '-O', 'qcow2', '-o', option);
      expect((await inspect('plain', 'packed')).sizes).toMatchObject({
        base: { format: 'qcow2', dataBytes: DATA_BYTES, isCompressed: false },
        snapshots: [{ format: 'qcow2', dataBytes: DATA_BYTES, isCompressed: true }],
      });
    },
  );

  test.for([
    ['missing', 'does not exist'],
    ['directory', 'it is a directory'],
    ['empty', 'too small'],
    ['disk.raw.xz', 'Extract it first'],
    ['disk.vmdk', 'its format is vmdk'],
    ['overlay.qcow2', 'it has a backing file'],
    ['subclusters.qcow2', 'subclusters'],
    ['truncated.qcow2', 'truncated or corrupt'],
  ] as const)('rejects %s as a base image and as a snapshot', async ([name, reason]) => {
    const error = { code: 'STORM_FILE', details: { path: at(name) }, message: expect.stringContaining(reason) };
    await expect(inspect(name, 'vm-01.qcow2')).rejects.toMatchObject(error);
    await expect(inspect('base.qcow2', name)).rejects.toMatchObject(error);
  });

  test('skips a file that is listed twice, and requires at least one snapshot', async () => {
    const { sizes } = await inspect('base.qcow2', 'link', 'vm-01.qcow2', 'vm-01.qcow2');
    expect(sizes.snapshots).toMatchObject([{ name: 'vm-01.qcow2' }]);
    await expect(inspect('base.qcow2')).rejects.toMatchObject({ code: 'STORM_BAD_ARGUMENT' });
    await expect(inspect('base.qcow2', 'link')).rejects.toMatchObject({ code: 'STORM_BAD_ARGUMENT' });
  });

  test('requires qemu-img only for a compressed base image', async () => {
    vi.stubEnv('PATH', at('directory'));
    onTestFinished(() => void vi.unstubAllEnvs());
    await expect(inspect('base.qcow2', 'compressed.qcow2')).resolves.toBeDefined();
    await expect(inspect('compressed.qcow2', 'base.qcow2')).rejects.toThrow('Install qemu-utils');
  });

  test('reports an image that another program modifies during the demo', async () => {
    await convert('running.raw', '-O', 'raw');
    const images = await inspect('base.qcow2', 'running.raw');
    await images.checkUnchanged();
    await appendFile(at('running.raw'), 'more');
    await expect(images.checkUnchanged()).rejects.toThrow('modified during the demo');
  });
});
