// Tests deploy/nova-plugin inside Debian's Nova, with a real Glance and a real daemon.
import { execFile } from 'node:child_process';
import { existsSync, statSync } from 'node:fs';
import { chmod, chown, mkdir, mkdtemp, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { dirname, join } from 'node:path';
import { promisify } from 'node:util';
import { createCluster, makeImages, startGatewayNode, type Cluster } from '@quarry/rig';
import { startGlance, type Glance } from '@quarry/rig/openstack';
import { afterAll, beforeAll, expect, test } from 'vitest';
import { glancePackages } from '../glance/describe-with-glance.ts';
import { installNovaPlugin } from '../openstack/install-nova-plugin.ts';
import { describeWith } from '../setup/describe-with.ts';
import process from 'node:process';

const run = promisify(execFile);
const python = '/usr/bin/python3';
const isRoot = process.getuid?.() === 0;
/** Nova's user ID. It differs from the daemon's, as on a compute host. */
const NOBODY = 65_534;

/** Returns a temporary directory that other users can access. */
function reachableDirectory(): string {
  const isOpen = (path: string): boolean =>
    (statSync(path).mode & 0o001) !== 0 && (dirname(path) === path || isOpen(dirname(path)));
  return [tmpdir(), '/tmp', '/var/tmp'].find((path) => existsSync(path) && isOpen(path)) ?? tmpdir();
}

describeWith([...glancePackages, 'python3-nova', 'python3-pip', 'python3-wheel'], 'Nova plugin', () => {
  let root: string;
  let cluster: Cluster;
  let glance: Glance;
  const environment: Record<string, string> = {};

  beforeAll(async () => {
    cluster = await createCluster({ daemons: 'in-process' });
    // The cluster's own directory is private, but Nova's user needs access.
    root = await mkdtemp(join(reachableDirectory(), 'quarry-nova-'));
    await chmod(root, 0o755);
    Object.assign(environment, await installNovaPlugin(join(root, 'plugin')));
    glance = await startGlance({
      dir: join(root, 'glance'),
      extraConfig: '[DEFAULT]\nshow_image_direct_url = true\nshow_multiple_locations = true\n',
    });
    const images = await makeImages({ dir: join(root, 'source'), seed: 5, baseBytes: 6 * 2 ** 20, snapshots: 1 });
    await chmod(join(root, 'source'), 0o755);
    const ids: string[] = [];
    for (const { name, path } of images) {
      await chmod(path, 0o644);
      ids.push(`${(await glance.createImage({ name, path, diskFormat: 'qcow2' })).id}=${path}`);
    }
    const instances = join(root, 'instances');
    await mkdir(instances);
    if (isRoot) await chown(instances, NOBODY, NOBODY);
    // The node has no origin or token of its own, so it can read only what the caller is allowed to read.
    const node = await startGatewayNode(cluster, 'node', glance.url);
    Object.assign(environment, {
      PATH: '/usr/bin:/bin',
      HOME: instances,
      LANG: 'C.UTF-8',
      PYTHONWARNINGS: 'ignore',
      QUARRY_NOVA_GATEWAY: new URL(node.url).host,
      QUARRY_TEST_GLANCE: glance.url,
      QUARRY_TEST_IMAGES: ids.join(','),
      QUARRY_TEST_DIR: instances,
    });
  });
  afterAll(async () => {
    await glance?.stop();
    await cluster?.stop();
    if (root) await rm(root, { recursive: true, force: true });
  });

  /** Resolves to the output of unittest. If a test fails, rejects with an error that includes the output. */
  const unittest = async (tests: string, more: Readonly<Record<string, string>> = {}): Promise<string> => {
    const args = [python, '-m', 'unittest', '-v', tests];
    const asNobody = isRoot ? [`--reuid=${NOBODY}`, `--regid=${NOBODY}`, '--clear-groups'] : [];
    const { stderr } = await run('/usr/bin/setpriv', ['--pdeathsig', 'KILL', ...asNobody, ...args], {
      cwd: root,
      env: { ...environment, ...more },
    });
    expect(stderr).toMatch(/^Ran [1-9]\d* tests? in /m);
    return stderr;
  };

  test("loads in current and Ussuri-style nova-compute, and delivers images or falls back to Nova's download", async () => {
    expect(await unittest('tests.test_with_nova')).not.toContain('skipped');
  });

  test('is invoked only for the configured image location schemes', async () => {
    const one = 'tests.test_with_nova.WithNovaTest.test_nova_compute_loads_it_and_downloads_with_it';
    await unittest(one, { QUARRY_NOVA_SCHEMES: 'file' });
    // Negative control: the plugin is not invoked for a scheme that no location uses.
    await expect(unittest(one, { QUARRY_NOVA_SCHEMES: 'rbd' })).rejects.toThrow('no logs of level INFO or higher');
  });

  test('makes the scheduler prefer the host that shelved an instance', async () => {
    await unittest('tests.test_weigher');
  });

  test('runs on green threads without blocking other threads', async () => {
    await unittest('tests.test_green');
  });

  test('writes either the exact image as a sparse file or no file at all, however the gateway misbehaves', async () => {
    expect(await unittest('tests.test_bad_gateway')).not.toContain('skipped');
  });
});
