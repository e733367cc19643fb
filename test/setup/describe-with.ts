import { accessSync, constants } from 'node:fs';
import { delimiter, join } from 'node:path';
import { describe, test } from 'vitest';
import { callLibc } from '../../packages/runtime/src/linux/libc.ts';

/** Debian packages that tests use, each mapped to a command in PATH or a file that shows it is installed. */
const PACKAGES = {
  'ansible-core': 'ansible-playbook',
  binutils: 'strip',
  'ceph-mon': 'ceph-mon',
  'ceph-osd': 'ceph-osd',
  chromium: 'chromium',
  e2fsprogs: 'mke2fs',
  'glance-api': 'glance-api',
  keystone: 'keystone-manage',
  lintian: 'lintian',
  'nginx-light': 'nginx',
  openssl: 'openssl',
  'perl-base': '/usr/bin/perl',
  prometheus: 'promtool',
  python3: '/usr/bin/python3',
  'python3-boto3': '/usr/lib/python3/dist-packages/boto3',
  'python3-nova': '/usr/lib/python3/dist-packages/nova/image/glance.py',
  'python3-pip': '/usr/lib/python3/dist-packages/pip',
  'python3-rbd': '/var/lib/dpkg/info/python3-rbd.list', // its module's file name is platform-specific
  'python3-setuptools': '/usr/lib/python3/dist-packages/setuptools',
  'python3-swiftclient': '/usr/lib/python3/dist-packages/swiftclient',
  'python3-wheel': '/usr/lib/python3/dist-packages/wheel',
  'qemu-utils': 'qemu-img',
  radosgw: 'radosgw',
  rpm: 'rpmbuild',
  shellcheck: 'shellcheck',
  systemd: 'systemd-socket-activate',
  'util-linux-extra': 'fincore',
  'uwsgi-core': 'uwsgi',
  'uwsgi-plugin-python3': '/usr/lib/uwsgi/plugins/python3_plugin.so',
  xfsprogs: 'mkfs.xfs',
} as const;

export type DebianPackage = keyof typeof PACKAGES;

const SYSTEM_DIRECTORIES = ['/usr/sbin', '/sbin'];

export function isInstalled(name: DebianPackage): boolean {
  const file = PACKAGES[name];
  const directories = [...(process.env.PATH ?? '').split(delimiter), ...SYSTEM_DIRECTORIES];
  const paths = file.startsWith('/') ? [file] : directories.map((directory) => join(directory, file));
  return paths.some((path) => {
    try {
      accessSync(path, constants.R_OK);
      return true;
    } catch {
      return false;
    }
  });
}

const LANDLOCK_CREATE_RULESET = 444;
const LANDLOCK_CREATE_RULESET_VERSION = 1;

/**
 * Returns whether the kernel supports Landlock, which a seeder requires to run qemu-img. This queries the kernel
 * directly, so that a bug in Quarry's sandbox cannot cause tests to be skipped.
 */
export function hasLandlock(minVersion = 1): boolean {
  try {
    const prototype = 'long syscall(long, long, long, long)';
    return callLibc(prototype, LANDLOCK_CREATE_RULESET, 0, 0, LANDLOCK_CREATE_RULESET_VERSION) >= minVersion;
  } catch {
    return false;
  }
}

/** Defines a suite that requires Debian packages or Landlock. If any are missing, a single skipped test lists them. */
export function describeWith(needed: readonly (DebianPackage | 'Landlock')[], title: string, suite: () => void): void {
  describeIf(
    needed.filter((name) => (name === 'Landlock' ? !hasLandlock() : !isInstalled(name))),
    title,
    suite,
  );
}

/** Defines a suite that runs only if `missing` is empty. `npm test` reports the skipped suites per prerequisite. */
export function describeIf(missing: readonly string[], title: string, suite: () => void): void {
  if (missing.length === 0) describe(title, suite);
  else describe(title, () => test.skip(`needs ${missing.join(', ')}`, () => {}));
}
