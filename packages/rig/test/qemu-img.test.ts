// Validates the demo's generated images with qemu-img.
import { execFileSync } from 'node:child_process';
import { mkdtemp, readFile, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterAll, beforeAll, describe, expect, test } from 'vitest';
import { describeWith } from '../../../test/setup/describe-with.ts';
import { makeImages } from '../src/images/images.ts';

const family = { seed: 11, baseBytes: 3 * 1024 * 1024, snapshots: 3 };
const names = ['base', 'vm-01', 'vm-02', 'vm-03'];

describeWith(['qemu-utils'], 'generated images checked with qemu-img', () => {
  let dir = '';
  const qemuImg = (...args: string[]): string => execFileSync('qemu-img', args, { cwd: dir, encoding: 'utf8' });

  beforeAll(async () => {
    dir = await mkdtemp(join(tmpdir(), 'quarry-qemu-'));
    await makeImages({ dir, ...family });
    await makeImages({ dir, ...family, format: 'raw' });
  });
  afterAll(() => rm(dir, { recursive: true }));

  describe.for(names)('%s.qcow2', (name) => {
    test('passes qemu-img check', () => {
      const report = JSON.parse(qemuImg('check', '--output=json', `${name}.qcow2`));
      expect(report).toMatchObject({ 'check-errors': 0 });
      expect(report['leaks'] ?? 0).toBe(0);
      expect(report['corruptions'] ?? 0).toBe(0);
    });

    test('is a qcow2 version 3 file with 64 KiB clusters and no backing file', async () => {
      const info = JSON.parse(qemuImg('info', '--output=json', `${name}.qcow2`));
      const raw = await readFile(join(dir, `${name}.raw`));
      expect(info).toMatchObject({ format: 'qcow2', 'virtual-size': raw.length, 'cluster-size': 65536 });
      expect(info['format-specific'].data).toMatchObject({ compat: '1.1', corrupt: false });
      expect(info['backing-filename']).toBeUndefined();
    });

    test('has the same contents as the raw image', async () => {
      qemuImg('convert', '-f', 'qcow2', '-O', 'raw', `${name}.qcow2`, `${name}.converted.raw`);
      const converted = await readFile(join(dir, `${name}.converted.raw`));
      expect(converted.equals(await readFile(join(dir, `${name}.raw`)))).toBe(true);
    });

    // Skip the header, because its extensions vary between QEMU versions.
    test('matches the output of qemu-img convert byte for byte after the header', async () => {
      qemuImg('convert', '-f', 'raw', '-O', 'qcow2', `${name}.raw`, `${name}.converted.qcow2`);
      const converted = await readFile(join(dir, `${name}.converted.qcow2`));
      const ours = await readFile(join(dir, `${name}.qcow2`));
      expect(ours.subarray(65536).equals(converted.subarray(65536))).toBe(true);
    });
  });
});
