// Tests the bundle, which is what hosts run, rather than the sources.
import { spawnSync } from 'node:child_process';
import { createHash, randomBytes } from 'node:crypto';
import { readFile, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import {
  createCluster,
  daemonFlags,
  daemonScript as script,
  mainScript,
  memoryOf,
  runQuarry,
  type Cluster,
} from '@quarry/rig';
import { afterEach, expect, test } from 'vitest';
import { version } from '../../packages/daemon/src/version.ts';
import { imageOfBytes, startSmallGlance } from './support/small-glance.ts';
import { fetchImage } from '../../packages/daemon/src/features/fetch/fetch-image.ts';
import { showMetrics, showStatus } from '../../packages/daemon/src/control/control-api.ts';
import { describeIf } from '../setup/describe-with.ts';
import { pretendNodeVersion } from '../setup/pretend-node-version.ts';

const MIB = 2 ** 20;

/** With coverage, daemons run from source. */
const testBundle = (name: string, body: () => unknown) =>
  describeIf(script === mainScript ? ['a run without coverage'] : [], 'the bundle', () => test(name, body));

let cluster: Cluster | undefined;
afterEach(async () => {
  await cluster?.stop();
  cluster = undefined;
});

test('the bundle prints its version and help', async () => {
  expect(await runQuarry(['--version'], { script })).toMatchObject({ code: 0, out: `${version}\n` });
  const help = await runQuarry(['--help'], { script });
  expect(help).toMatchObject({ code: 0, out: expect.stringContaining('fetch') });
});

testBundle('the bundle prints one line on an older Node.js', () => {
  const args = [pretendNodeVersion('24.0.0'), script, '--version'];
  expect(spawnSync(process.execPath, args, { encoding: 'utf8' })).toMatchObject({
    status: 1,
    stdout: '',
    stderr: expect.stringMatching(/^Quarry requires Node.js 26 .* 24.0.0.\n$/),
  });
});

test('a bundled node downloads an image from a bundled seeder and verifies its hash on a separate thread', async () => {
  cluster = await createCluster({ command: [script] });
  const image = join(cluster.root, 'disk.raw');
  // Half of the image is compressible, so both compressed and uncompressed chunks are transferred.
  const content = Buffer.concat([randomBytes(3 * MIB + 12_345), Buffer.alloc(3 * MIB, 'quarry ')]);
  await writeFile(image, content);
  const seeder = await cluster.startSeeder([image]);
  const node = await cluster.startNode('node', ['--bootstrap', seeder.address]);
  const destination = join(cluster.root, 'fetched.raw');
  const expectedHash = `sha512:${createHash('sha512').update(content).digest('hex')}`;

  const report = await fetchImage(node.client, { image: 'disk.raw', destination, checkHash: true, expectedHash });

  expect(report.isHashChecked).toBe(true);
  expect(content.equals(await readFile(destination))).toBe(true);
  expect(await node.client.call(showMetrics)).toContain('quarry_fetches_total{via="file",result="ok"} 1');
});

test('a bundled node downloads an image from Glance', async () => {
  const content = randomBytes(MIB + 1);
  const image = imageOfBytes(content, 'public');
  const glance = await startSmallGlance([image]);
  try {
    cluster = await createCluster({ command: [script] });
    const node = await cluster.startNode('node', ['--origin', 'glance', '--origin-url', glance.url]);
    const destination = join(cluster.root, 'fetched.raw');
    await fetchImage(node.client, { image: image.id, destination });
    expect(content.equals(await readFile(destination))).toBe(true);
  } finally {
    glance.stop();
  }
});

// The limit is low enough to detect an additional worker thread. Shared memory is excluded, because it depends on other
// processes.
testBundle('an idle bundled node uses less than 68 MiB of private memory', async () => {
  cluster = await createCluster({ command: [...daemonFlags, script] });
  const node = await cluster.startNode('node');
  await node.client.call(showStatus);
  expect((await memoryOf(node.process.pid)).privateMiB).toBeLessThan(68);
});
