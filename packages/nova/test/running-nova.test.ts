// Uses a fake /proc, because a real process named nova-compute would interfere with tests that run in parallel. The
// test cloud covers the real process.
import { mkdir, mkdtemp, rm, symlink, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { dirname, join } from 'node:path';
import { afterEach, beforeEach, expect, test } from 'vitest';
import { findLazyMount, findReaderProblems } from '../src/writer/lazy-mount.ts';
import { findLazyProblems } from '../src/writer/lazy-problems.ts';
import { findConfigProblems, readNovaConfig } from '../src/writer/nova-config.ts';
import { followNova, type RunningNova } from '../src/writer/running-nova.ts';

const OWN_UID = process.getuid?.() ?? 0;
const NOVA_LAZY = '/var/lib/nova/instances/_base/quarry/lazy';

let root: string;
/** The instances directory as seen from the host. */
let volume: string;
beforeEach(async () => {
  root = await mkdtemp(join(tmpdir(), 'quarry-running-nova-'));
  volume = join(root, 'volume');
  await mkdir(volume);
});
afterEach(() => rm(root, { recursive: true }));

async function write(file: string, text: string): Promise<void> {
  const path = join(root, 'proc', file);
  await mkdir(dirname(path), { recursive: true });
  await writeFile(path, text);
}

/** Simulates a nova-compute in a container that has `instances` mounted at Nova's default path. */
async function startNova(pid: number, settings: string, { uid = OWN_UID, startTicks = 1, instances = volume } = {}) {
  await rm(join(root, `proc/${pid}`), { recursive: true, force: true });
  await write(`${pid}/cmdline`, 'nova-compute\0');
  await write(`${pid}/status`, `Uid:\t${uid}\t${uid}\n`);
  await write(`${pid}/stat`, `${pid} (nova) x) ${'0 '.repeat(19)}${startTicks} 0`);
  await write(`${pid}/environ`, '');
  await write(`${pid}/root/etc/nova/nova.conf`, settings);
  await mkdir(join(root, `proc/${pid}/root/var/lib/nova`), { recursive: true });
  await symlink(instances, join(root, `proc/${pid}/root/var/lib/nova/instances`));
}

async function follow(...overrides: string[]): Promise<RunningNova> {
  const files = [join(root, 'no-nova.conf')];
  return followNova(await readNovaConfig({ files, overrides: [`instances_path=${volume}`, ...overrides] }), root);
}
const problemsOf = (running: RunningNova): string[] =>
  findConfigProblems(running.config()).map(({ message }) => message);

test('reads the settings from the running nova-compute if the host has no nova.conf, and again after Nova restarts', async () => {
  const running = await follow();
  await running.search();
  expect(problemsOf(running)).toEqual([expect.stringContaining('cannot read the configuration')]);
  await startNova(7, 'host = compute-7');
  expect(await running.learnFrom('7')).toMatchObject({ host: 'compute-7', instancesPath: volume });
  expect(problemsOf(running)).toEqual([]);
  await write('7/root/etc/nova/nova.conf', '[libvirt]\nimages_type = rbd');
  expect(await running.learnFrom('7')).toMatchObject({ imagesType: 'qcow2' });
  await startNova(7, '[libvirt]\nimages_type = rbd', { startTicks: 2 });
  await running.learnFrom('7');
  expect(problemsOf(running)).toEqual(['images_type is rbd']);
});

test("reads Nova's endpoint and proxy variables, and masks the proxy's URL", async () => {
  const running = await follow();
  await startNova(7, '[glance]\nendpoint_override = http://127.0.0.1:9292');
  await write('7/environ', 'http_proxy=http://user:hunter2@proxy\0no_proxy=controller\0HOME=/var/lib/nova\0');
  const { route } = await running.search();
  expect(route?.endpoint).toBe('http://127.0.0.1:9292');
  expect(route?.proxyVariables).toEqual({ http_proxy: 'set', no_proxy: 'controller' });
});

test('reports unreadable Nova settings until they become readable, even if an override is set', async () => {
  const running = followNova(await readNovaConfig({ files: [], overrides: [`instances_path=${volume}`] }), root);
  await startNova(7, '[glance]\nverify_glance_signatures = true');
  await rm(join(root, 'proc/7/environ'));
  await running.learnFrom('7');
  expect(problemsOf(running)).toEqual([expect.stringContaining('cannot read the configuration')]);
  await write('7/environ', '');
  await running.learnFrom('7');
  expect(problemsOf(running)).toEqual(['Nova verifies image signatures']);
});

test("gives the operator's overrides precedence over Nova's settings", async () => {
  await startNova(7, 'host = compute-7');
  expect(await (await follow('host=other')).search()).toMatchObject({ host: 'other', otherDirectory: undefined });
});

test.for([
  ['uses a different volume', '', tmpdir()],
  ['uses a different instances_path', 'instances_path = /srv/instances', undefined],
  ['uses a different name for _base', '[image_cache]\nsubdirectory_name = cache', undefined],
] as const)('reports a nova-compute that %s, unless another nova-compute matches', async ([, settings, instances]) => {
  const running = await follow();
  await startNova(7, settings, { instances: instances ?? volume });
  await running.search();
  expect(problemsOf(running)).toEqual([expect.stringContaining('keeps base files in')]);
  await startNova(8, '');
  await running.search();
  expect(problemsOf(running)).toEqual([]);
});

test('ignores a process named nova-compute that belongs to an unrelated user', async () => {
  await startNova(7, '', { uid: OWN_UID + 1000 });
  expect((await (await follow()).search()).process).toBeUndefined();
});

const mountLine = (id: number, device: string, path: string, tags = ''): string =>
  `${id} 1 ${device} / ${path} ro${tags} - fuse.quarry quarry ro\n`;
const PROPAGATED = mountLine(51, '0:70', NOVA_LAZY, ' master:9');

test.for([
  ['the mount propagates to both', PROPAGATED, mountLine(52, '0:70', NOVA_LAZY, ' shared:9'), undefined],
  [
    "both share the disk writer's mount namespace",
    mountLine(50, '0:70', NOVA_LAZY),
    mountLine(50, '0:70', NOVA_LAZY),
    undefined,
  ],
  ['Nova does not have the mount', '', PROPAGATED, 'does not propagate to nova-compute'],
  [
    'Nova has a private copy of the mount',
    mountLine(51, '0:70', NOVA_LAZY),
    PROPAGATED,
    'does not propagate to nova-compute',
  ],
  [
    'Nova has an outdated mount',
    mountLine(51, '0:69', NOVA_LAZY, ' master:9'),
    PROPAGATED,
    'does not propagate to nova-compute',
  ],
  ['libvirt does not have the mount', PROPAGATED, '', 'does not propagate to libvirt'],
  ['libvirt cannot be found', PROPAGATED, undefined, 'cannot find libvirt'],
] as const)('determines whether Nova and QEMU can open lazy files when %s', async ([, ofNova, ofLibvirt, problem]) => {
  await write('self/mountinfo', mountLine(50, '0:70', join(volume, '_base/quarry/lazy')));
  await startNova(7, '');
  await write('7/mountinfo', ofNova);
  // A decoy: any user can name a process libvirtd.
  await write('8/status', 'Name:\tlibvirtd\nUid:\t1000\t1000\n');
  await write('8/mountinfo', PROPAGATED);
  if (ofLibvirt !== undefined) {
    await write('9/status', 'Name:\tvirtqemud\nUid:\t0\t0\n');
    await write('9/mountinfo', ofLibvirt);
  }
  const running = await follow();
  await running.learnFrom('7');
  const mount = await findLazyMount(join(volume, '_base'), root);
  const problems = mount && (await findReaderProblems(running, mount));
  expect(problems).toMatchObject(problem ? [{ message: expect.stringContaining(problem) }] : []);
});

const VIRTD = 'system_u:system_r:virtd_t:s0';

test.for([
  { label: 'libvirtd (enforce)', selinux: undefined, problem: 'AppArmor' },
  { label: 'unconfined', selinux: undefined, problem: undefined },
  { label: VIRTD, selinux: '1', problem: 'SELinux' },
  { label: VIRTD, selinux: undefined, problem: 'SELinux' },
  { label: VIRTD, selinux: '0', problem: undefined },
])(
  'reports $problem as the obstacle to lazy files for guests (libvirt label $label, SELinux mode $selinux)',
  async (host) => {
    await startNova(7, '');
    await write('9/status', 'Name:\tlibvirtd\nUid:\t0\t0\n');
    await write('9/attr/current', `${host.label}\n`);
    if (host.selinux) await write('../sys/fs/selinux/enforce', host.selinux);
    const running = await follow();
    await running.learnFrom('7');
    const problems = (await findLazyProblems(running, root)).filter(({ isOnlyForGuests }) => isOnlyForGuests);
    expect(problems).toMatchObject(host.problem ? [{ message: expect.stringContaining(host.problem) }] : []);
  },
);
