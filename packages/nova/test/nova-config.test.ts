import { rmdir, symlink, writeFile } from 'node:fs/promises';
import { hostname, tmpdir } from 'node:os';
import { join } from 'node:path';
import { expect, onTestFinished, test } from 'vitest';
import { findLazyProblems } from '../src/writer/lazy-problems.ts';
import { findConfigProblems, findProblems, parseNovaConfig } from '../src/writer/nova-config.ts';
import type { NovaConfig } from '../src/writer/nova-config.ts';
import { followNova } from '../src/writer/running-nova.ts';
import { createNovaHost } from './support/nova-host.ts';

const problemsOf = (...texts: readonly string[]): readonly string[] =>
  findConfigProblems({ ...parseNovaConfig(texts), unreadable: [] }).map(({ message }) => message);

async function createNova(): Promise<NovaConfig> {
  const host = await createNovaHost();
  onTestFinished(() => host.remove());
  return host.nova;
}

test("uses Nova's defaults for unset options, and finds no problems with them", () => {
  expect(parseNovaConfig([''])).toEqual({
    host: hostname(),
    instancesPath: '/var/lib/nova/instances',
    baseDirectory: '/var/lib/nova/instances/_base',
    imagesType: 'qcow2',
    forceRawImages: true,
    verifiesSignatures: false,
    preallocates: false,
    locksFiles: true,
    reservedDiskMib: 0,
    usesRsync: false,
    limitsVmdk: false,
    limitsDownloads: false,
  });
  expect(problemsOf('')).toEqual([]);
});

test.for(['space', '"space"', "'space'"])('recognizes preallocate_images = %s', (value) => {
  expect(parseNovaConfig([`[DEFAULT]\npreallocate_images = ${value}`]).preallocates).toBe(true);
});

test('lets later configuration files override earlier ones, and expands state_path in paths', () => {
  const first = '# instances_path = /no\n[DEFAULT]\nstate_path=/srv/nova\ninstances_path: ${state_path}/vms\n';
  const second = '[libvirt]\nimages_type = qcow2\n[image_cache]\nsubdirectory_name = cache\n';
  expect(parseNovaConfig([first, '[libvirt]\nimages_type = rbd', second])).toMatchObject({
    instancesPath: '/srv/nova/vms',
    baseDirectory: '/srv/nova/vms/cache',
    imagesType: 'qcow2',
  });
});

test.for([
  ['[libvirt]\nimages_type = raw', 'images_type is raw'],
  ['[libvirt]\nimages_type = flat', 'images_type is flat'],
  ['[libvirt]\nimages_type = rbd', 'images_type is rbd'],
  ['[libvirt]\nimages_type = lvm', 'images_type is lvm'],
  ['[DEFAULT]\nuse_cow_images = False', 'images_type is flat'],
  ['[DEFAULT]\nforce_raw_images = no', 'force_raw_images is False'],
  ['[glance]\nverify_glance_signatures = true', 'Nova verifies image signatures'],
] as const)('reports the Nova configuration %j as unsupported', ([text, problem]) => {
  expect(problemsOf(text)).toEqual([problem]);
});

test('reports a missing instances directory, and a _base that is a symlink to somewhere outside it', async () => {
  const nova = await createNova();
  expect(await findProblems(nova)).toEqual([]);
  const missing = await findProblems({ ...nova, instancesPath: join(nova.instancesPath, 'missing') });
  expect(missing).toMatchObject([{ message: expect.stringMatching(/^cannot write to .*: ENOENT/) }]);
  await rmdir(nova.baseDirectory);
  await symlink(tmpdir(), nova.baseDirectory);
  expect(await findProblems(nova)).toMatchObject([
    { message: expect.stringContaining('symlink to another directory') },
  ]);
});

test.for([
  { hoursAgo: 23, isShared: true },
  { hoursAgo: 25, isShared: false },
])(
  'rules out lazy files only if another host used the directory within a day ($hoursAgo hours ago: $isShared)',
  async (other) => {
    const nova = await createNova();
    const times = { here: 1e9, there: 1e9 - other.hoursAgo * 3600 };
    await writeFile(join(nova.instancesPath, 'compute_nodes'), JSON.stringify(times));
    const problems = await findLazyProblems(followNova(nova));
    expect(problems.some(({ message }) => message.startsWith('other hosts use'))).toBe(other.isShared);
  },
);
