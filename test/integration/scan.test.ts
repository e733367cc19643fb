// Tests `quarry scan` as an operator runs it: without a daemon, a cluster key or a data directory.
// private-base.test.ts compares its predictions with a running cluster.
import { spawn } from 'node:child_process';
import { randomUUID } from 'node:crypto';
import { once } from 'node:events';
import { mkdir, mkdtemp, readdir, rm, symlink, truncate, writeFile } from 'node:fs/promises';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import type { ScanReport } from '@quarry/dedup';
import { daemonScript, makeImages, runQuarry, runToEnd, until } from '@quarry/rig';
import { startGlance, type Glance } from '@quarry/rig/openstack';
import { afterAll, beforeAll, describe, expect, test } from 'vitest';
import { HANGING } from '../../packages/seeder/test/raw-images/fake-qemu-img.ts';
import { uniqueBytes } from '../dedup/unique-chunks.ts';
import { describeWithGlance } from '../glance/describe-with-glance.ts';
import { describeWith } from '../setup/describe-with.ts';

const BASE = 'store/base.qcow2';
const SNAPSHOTS = ['store/vm-01.qcow2', 'store/vm-02.qcow2', 'store/vm-03.qcow2'] as const;

let dir = '';
const at = (...path: string[]): string => join(dir, ...path);
beforeAll(async () => {
  dir = await mkdtemp(join(tmpdir(), 'quarry-scan-test-'));
  await makeImages({ dir: at('store'), seed: 5, baseBytes: 2 ** 22, snapshots: 3 });
  await mkdir(at('temporary'));
});
afterAll(() => rm(dir, { recursive: true }));

const inDirectory = (env: NodeJS.ProcessEnv = {}) => ({
  cwd: dir,
  env: { ...process.env, TMPDIR: 'temporary', ...env },
});

async function scan(...args: readonly string[]): Promise<ScanReport> {
  const outcome = await runQuarry(['scan', '--json', ...args], inDirectory());
  expect(outcome).toMatchObject({ code: 0, err: '' });
  return JSON.parse(outcome.out) as ScanReport;
}

/** Counts the bytes of an image that are not in the `held` images, independently of Quarry's code. */
async function countBytes(image: string, ...held: readonly string[]): Promise<number> {
  const heldPaths = held.map((path) => at(path));
  return (await uniqueBytes(heldPaths, at(image), 'fixed-64k')).bytes;
}

function sizesOf({ images }: ScanReport): Record<string, string> {
  return Object.fromEntries(images.map(({ name, role, storedBytes }) => [name, `${role}: ${storedBytes}`]));
}

describe('quarry scan', () => {
  test('compares snapshots with the first file, or with --base, given relative paths or symbolic links', async () => {
    const report = await scan(BASE, ...SNAPSHOTS);
    const deltas = await Promise.all(SNAPSHOTS.map((path) => countBytes(path, BASE)));
    expect(report.sizing).toEqual({
      snapshots: 3,
      deltaBytes: Math.round(deltas.reduce((sum, bytes) => sum + bytes) / 3),
      deltaErrorBytes: 0,
      baseImageBytes: await countBytes(BASE),
    });
    await symlink(at(BASE), at('latest.qcow2'));
    expect((await scan('store', '--base', 'latest.qcow2')).sizing).toEqual(report.sizing);
    expect(await readdir(at('store'))).toHaveLength(4); // the scan created no files
  });

  test('ends with the sizing values, the same scenario as --json, and the next step', async () => {
    const { out } = await runQuarry(['scan', BASE, ...SNAPSHOTS], inDirectory());
    expect(out).toMatch(/snapshots +3\n +delta +[\d.]+ KiB per replica, on average\n +base images +4.\d+ MiB in total/);
    const [, toml = ''] = /For a scenario file:(.*)\nNext: .*docs\/load-harness.md.*\n$/s.exec(out) ?? [];
    const [base, snapshot] = (await scan(BASE, ...SNAPSHOTS)).scenario.images;
    expect(toml.trim().split(/\n+/)).toEqual([
      '[[images]]',
      'name = "base"',
      'count = 1',
      `size = "${base?.size}"`,
      '[[images]]',
      'name = "snapshot"',
      'count = 3',
      `size = "${snapshot?.size}"`,
      'base = "base"',
      `common = "${snapshot?.common}"`,
      'state = "shelved"',
    ]);
    expect(out).not.toContain('too high');
  });

  test.for([['-O'], ['-cO']] as const)(
    'warns about a truncated base image or snapshot (qemu-img %s)',
    async ([flag]) => {
      await writeFile(at('text.raw'), Buffer.alloc(2 ** 22, Array.from({ length: 2000 }, () => randomUUID()).join()));
      for (const name of ['whole', 'cut'])
        await runToEnd(['qemu-img', 'convert', flag, 'qcow2', at('text.raw'), at(name)]);
      await truncate(at('cut'), 2 ** 20);
      const { out } = await runQuarry(['scan', 'whole', 'cut'], inDirectory());
      expect(out.match(/\S+ is truncated/g)).toEqual(['cut is truncated']);
      const { images } = JSON.parse(
        (await runQuarry(['scan', '--json', 'cut', 'whole'], inDirectory())).out,
      ) as ScanReport;
      expect(images.map(({ isTruncated }) => isTruncated)).toEqual([true, false]);
    },
  );

  test('says that it read only a sample', async () => {
    const { out } = await runQuarry(['scan', BASE, ...SNAPSHOTS, '--sample', '30%'], inDirectory());
    expect(out).toMatch(/^Read 1 base image and 1 of 3 snapshots.*standard error.*count = 3/s);
  });

  test('limits its read rate to --rate', async () => {
    const { images, seconds } = await scan(BASE, ...SNAPSHOTS, '--rate', '40MiB/s');
    expect(images).toHaveLength(4);
    expect(images.reduce((sum, { imageBytes }) => sum + imageBytes, 0) / seconds).toBeLessThan(44 * 2 ** 20);
  });

  test.for([
    [[], 'specify a base image file and its snapshots', 2],
    [['/no/such/directory'], 'no such file or directory: /no/such/directory', 2],
    [['store'], 'Specify one file with --base', 2],
    [[BASE], 'no snapshot to compare', 2],
    [['.', '--sample', '0%'], '--sample is "0%"', 2],
    [['--origin', 'glance', '--origin-url', 'http://127.0.0.1:1'], 'Check that the server is running', 4],
  ] as const)('explains the error and exits non-zero for the arguments %s', async ([args, message, code]) => {
    const outcome = await runQuarry(['scan', ...args], inDirectory());
    expect(outcome.err).toContain(message);
    expect(outcome.code).toBe(code);
  });

  test('reports that Glance rejected the token, without printing the token', async () => {
    const server = createServer((_, response) => response.writeHead(401).end()).listen(0, '127.0.0.1');
    const token = join(dir, 'token');
    await writeFile(token, 'gAAAA-very-secret');
    try {
      const url = `http://127.0.0.1:${(server.address() as AddressInfo).port}`;
      const args = ['scan', '--origin', 'glance', '--origin-url', url, '--origin-token-file', token];
      const outcome = await runQuarry(args);
      expect(outcome.code).toBe(4);
      expect(outcome.err).toContain('ORIGIN_UNAUTHORIZED');
      expect(outcome.err).not.toContain('very-secret');
    } finally {
      server.close();
    }
  });
});

describeWith(['qemu-utils'], 'quarry scan with a compressed base image', () => {
  const args = ['scan', 'compressed.qcow2', SNAPSHOTS[0]];
  const secret = 'secret-of-a-guest';
  beforeAll(async () => {
    await writeFile(at('secret.raw'), secret.repeat(2 ** 16));
    await runToEnd(['qemu-img', 'convert', '-c', '-f', 'raw', '-O', 'qcow2', at('secret.raw'), at('compressed.qcow2')]);
    await mkdir(at('hanging'));
    await writeFile(at('hanging', 'qemu-img'), HANGING, { mode: 0o700 });
  });

  test('converts it without revealing its contents or leaving temporary files', async () => {
    const { out, err } = await runQuarry(args, inDirectory());
    expect(out).toMatch(/base images +1.06 MiB/);
    expect(err).toBe('converting compressed.qcow2 to raw\n');
    expect(out).not.toContain(secret);
    expect(await readdir(at('temporary'))).toEqual([]);
  });

  test.for([
    [{ PATH: '' }, 'Install qemu-utils'],
    [{ TMPDIR: 'missing' }, 'Set TMPDIR'],
  ] as const)('warns that the estimate is too high with the environment %j', async ([env, advice]) => {
    const { out, code } = await runQuarry(args, inDirectory(env));
    expect(out).toMatch(new RegExp(`estimate is too high.*\\n  Cannot convert compressed.qcow2 to raw: .*${advice}`));
    expect(code).toBe(0);
  });

  test.for([[['SIGINT']], [['SIGHUP']], [['SIGINT', 'SIGTERM']]] as const)(
    'deletes its temporary files after the signals %j',
    async ([signals]) => {
      const options = inDirectory({ PATH: at('hanging') });
      const child = spawn(process.execPath, [daemonScript, ...args], { ...options, stdio: 'ignore' });
      const exited = once(child, 'exit');
      await until(async () => (await readdir(at('temporary'), { recursive: true })).length > 1);
      for (const signal of signals) child.kill(signal);
      expect(await exited).toEqual([130, null]);
      expect(await readdir(at('temporary'))).toEqual([]);
    },
  );
});

describeWithGlance('quarry scan with a real Glance', () => {
  let glance: Glance;
  const ids: Record<string, string> = {};
  const scanGlance = (...args: string[]) => scan('--origin', 'glance', '--origin-url', glance.url, ...args);
  beforeAll(async () => {
    glance = await startGlance({ dir: at('glance') });
    const create = async (name: string, path: string, more: Record<string, string>): Promise<string> => {
      const { id } = await glance.createImage({ name, diskFormat: 'qcow2', path: at(path), more });
      ids[name] = id;
      return id;
    };
    const golden = await create('golden', BASE, { owner: 'red' });
    await create('web-shelved', SNAPSHOTS[0], { owner: 'red', base_image_ref: golden });
    await create('orphan-shelved', SNAPSHOTS[1], { owner: 'blue', base_image_ref: randomUUID() });
    await create('backup', SNAPSHOTS[2], { owner: 'red', base_image_ref: golden });
  });
  afterAll(() => glance?.stop());

  test('reads the shelved snapshots and their base images, and warns about a deleted base image', async () => {
    const report = await scanGlance();
    expect(sizesOf(report)).toEqual({
      golden: `private base: ${await countBytes(BASE)}`,
      'web-shelved': `snapshot: ${await countBytes(SNAPSHOTS[0], BASE)}`,
      'orphan-shelved': `snapshot: ${await countBytes(SNAPSHOTS[1])}`,
    });
    expect(report.isTooHigh).toBe(true);
  });

  test('reads any snapshot that is specified by ID, and lets --base override base_image_ref', async () => {
    const report = await scanGlance(ids.backup ?? '', ids['orphan-shelved'] ?? '', '--base', ids.golden ?? '');
    expect(sizesOf(report)).toEqual({
      golden: `private base: ${await countBytes(BASE)}`,
      backup: `snapshot: ${await countBytes(SNAPSHOTS[2], BASE)}`,
      'orphan-shelved': `snapshot: ${await countBytes(SNAPSHOTS[1], BASE)}`,
    });
    expect(report.isTooHigh).toBe(false);
  });
});
