import { spawn } from 'node:child_process';
import { readFile, stat, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import {
  countWrongBytes,
  createCluster,
  daemonScript,
  makeImages,
  runQuarry,
  type Cluster,
  type GeneratedImage,
  type Member,
} from '@quarry/rig';
import { afterAll, beforeAll, describe, expect, test } from 'vitest';

describe('the command line', () => {
  let cluster: Cluster;
  let images: readonly GeneratedImage[];
  let seeder: Member;
  let node: Member;
  const at = (...path: string[]): string => join(cluster.root, ...path);

  beforeAll(async () => {
    cluster = await createCluster();
    images = await makeImages({ dir: at('store'), seed: 3, baseBytes: 4 * 2 ** 20, snapshots: 2 });
    seeder = await cluster.startSeeder([at('store')]);
    node = await cluster.startNode('node', ['--bootstrap', seeder.address]);
  });
  afterAll(() => cluster.stop());

  test('fetch downloads an image, and reports its data sources with --json', async () => {
    const [, , vm] = images;
    const outcome = await runQuarry(['fetch', vm?.name ?? '', at('fetched.qcow2'), '--json', '--data', node.directory]);
    expect(outcome).toMatchObject({ code: 0, err: '' });
    const report = JSON.parse(outcome.out) as { bytesBySource: Record<string, number>; imageBytes: number };
    expect(report.imageBytes).toBe(vm?.sizeBytes);
    expect(report.bytesBySource.seeder).toBeGreaterThan(0);
    expect(await countWrongBytes(vm?.path ?? '', at('fetched.qcow2'))).toBe(0);
  });

  test('fetch refuses to replace an existing file without --overwrite', async () => {
    const [base] = images;
    await writeFile(at('mine.qcow2'), 'do not touch');
    const socket = ['--socket', join(node.directory, 'control.sock')];
    const refused = await runQuarry(['fetch', base?.name ?? '', at('mine.qcow2'), ...socket]);
    expect(refused.code).toBe(6);
    expect(refused.err).toContain('mine.qcow2');
    expect(await readFile(at('mine.qcow2'), 'utf8')).toBe('do not touch');
    expect((await runQuarry(['fetch', base?.name ?? '', at('mine.qcow2'), '--overwrite', ...socket])).code).toBe(0);
    expect(await countWrongBytes(base?.path ?? '', at('mine.qcow2'))).toBe(0);
  });

  test('names the option that helps after a mistake in running several daemons on one machine', async () => {
    const port = Number(/tcp\/(\d+)/.exec(seeder.address)?.[1]);
    const seed = ['seed', at('store'), '--data', at('second')];
    const newNode = ['--data', at('new'), '--config', at('new.toml')];
    // `npm run` writes its banner to standard output, so the banner is redirected along with the token.
    const { out } = await runQuarry(['join', '--show', '--data', seeder.directory]);
    await writeFile(at('token'), `\n> quarry@0.1.0 quarry\n> node tools/run.mjs quarry join --show\n\n${out}`);
    const mistakes: readonly (readonly [advice: string, args: readonly string[]])[] = [
      ['with --listen', [...seed, '--listen', `127.0.0.1:${port}`]],
      ['--bulk-listen', [...seed, '--listen', '127.0.0.1:0', '--bulk-listen', `127.0.0.1:${port}`]],
      ['with --data or --socket', [...seed, '--listen', '127.0.0.1:0', '--socket', at('x'.repeat(110))]],
      ['with --data', ['join', '--show', '--data', node.directory]],
      ['--token-file', ['join', '--token-file', at('missing'), ...newNode]],
      ['use --token-file', ['join', at('token'), ...newNode]],
      ['with --data and --listen', ['join', '--token-file', at('token'), '--data', seeder.directory]],
      ['with --data or --socket', ['fetch', 'base.qcow2', at('out'), '--data', at('missing')]],
      ['"quarry images"', ['fetch', at('store', 'base.qcow2'), at('out'), '--data', node.directory]],
    ];
    for (const [advice, args] of mistakes) {
      const { code, err } = await runQuarry(args);
      expect(err, args.join(' ')).toContain(advice);
      expect(code, err).toBeGreaterThan(1);
    }
  });

  test('images, status, pin, doctor and gc work against a running node, including with --json', async () => {
    const socket = ['--socket', join(node.directory, 'control.sock')];
    const list = await runQuarry(['images', '--json', ...socket]);
    expect((JSON.parse(list.out) as { image: string }[]).map((entry) => entry.image)).toEqual(
      images.map((image) => image.name),
    );
    const status = await runQuarry(['status', '--json', ...socket]);
    expect(JSON.parse(status.out)).toMatchObject({
      role: 'node',
      nodeId: node.id,
      digest: expect.stringContaining('native') as string,
    });
    expect((await runQuarry(['status', ...socket])).out).toContain('Today ');
    expect((await runQuarry(['status', '--verbose', ...socket])).out).toContain(node.id);
    expect((await runQuarry(['status', '--metrics', ...socket])).out).toMatch(/^# HELP quarry_/m);
    const name = images[0]?.name ?? '';
    expect((await runQuarry(['pin', name, ...socket])).code).toBe(0);
    const planned = JSON.parse((await runQuarry(['gc', '--max', '0', '--dry-run', '--json', ...socket])).out) as {
      images: { name: string }[];
    };
    expect(planned.images.map((image) => image.name)).not.toContain(name);
    const kept = JSON.parse((await runQuarry(['gc', '--max', '0', '--json', ...socket])).out) as {
      protectedBytes: number;
      keptBytes: number;
    };
    expect(kept.protectedBytes).toBeGreaterThan(0);
    expect(kept.keptBytes).toBe(kept.protectedBytes);
    expect((await runQuarry(['pin', name, '--remove', ...socket])).code).toBe(0);
    expect(JSON.parse((await runQuarry(['gc', '--max', '0', '--json', ...socket])).out)).toMatchObject({
      keptBytes: 0,
    });
    const health = await runQuarry(['doctor', '--quick', '--verify', '--verbose', ...socket]);
    expect(health.out).toContain('0 corrupt chunks');
  });

  test('fetch resolves an image ID prefix, and lists the matches if it is ambiguous', async () => {
    const socket = ['--socket', join(node.directory, 'control.sock')];
    const found = await runQuarry(['fetch', 'base', at('by-prefix.qcow2'), '--json', ...socket]);
    expect(found).toMatchObject({ code: 0, err: '' });
    expect(JSON.parse(found.out)).toMatchObject({ image: 'base.qcow2' });
    const several = await runQuarry(['fetch', 'vm-', at('several.qcow2'), ...socket]);
    expect(several.code).toBe(2);
    for (const image of images.slice(1)) expect(several.err).toContain(`  ${image.name}  `);
  });

  test('a node shuts down cleanly on Ctrl-C', async () => {
    const args = [
      'node',
      '--data',
      at('stopped'),
      '--cluster-key-file',
      cluster.keyFile,
      '--listen',
      '/ip4/127.0.0.1/tcp/0',
      '--bootstrap',
      seeder.address,
    ];
    const child = spawn(process.execPath, ['--conditions=source', daemonScript, ...args], {
      stdio: ['ignore', 'pipe', 'pipe'],
    });
    const ended = new Promise<number | null>((resolve) => child.on('close', resolve));
    await new Promise<void>((resolve) =>
      child.stdout.on('data', (text: Buffer) => text.includes('ready') && resolve()),
    );
    child.kill('SIGINT');
    expect(await ended).toBe(0);
  });

  // The remaining tests mostly wait and are independent of each other, so they run concurrently.
  test.concurrent('fetch exits with code 3 and reports the name of an image that no host has', async () => {
    const outcome = await runQuarry([
      'fetch',
      'no-such-image',
      at('x'),
      '--socket',
      join(node.directory, 'control.sock'),
    ]);
    expect(outcome.code).toBe(3);
    expect(outcome.err).toContain('no-such-image');
    expect(outcome.err.split('\n').length).toBeLessThan(4);
  });

  test.concurrent('fetch --expect-hash rejects an image with a different hash and accepts a matching one', async () => {
    const [base] = images;
    const { createHash } = await import('node:crypto');
    const hash = createHash('sha512')
      .update(await readFile(base?.path ?? ''))
      .digest('hex');
    const args = ['fetch', base?.name ?? '', at('hashed.qcow2'), '--socket', join(node.directory, 'control.sock')];
    expect((await runQuarry([...args, '--expect-hash', `sha512:${'0'.repeat(128)}`])).code).toBe(5);
    await expect(stat(at('hashed.qcow2'))).rejects.toThrow();
    expect((await runQuarry([...args, '--expect-hash', `sha512:${hash}`])).code).toBe(0);
  });
});
