import { constants } from 'node:fs';
import { access, readFile, realpath, stat } from 'node:fs/promises';
import { join, resolve } from 'node:path';
import { lazyMountPath } from '@quarry/files/protocol';
import { errorCode, messageOf } from '@quarry/runtime';
import type { AbortOptions } from '@quarry/runtime';
import { readMounts } from '@quarry/runtime/linux';
import { exists, ownDirectoryIn } from '../placer/instance-files.ts';
import type { HostProblem, Placer } from '../placer/placer.ts';
import { findLazyMount } from '../placer/lazy-mount.ts';
import type { Finding } from './finding.ts';

interface Host {
  readonly isLazy: boolean;
  /** Whether unshelves get prepared disks. The base file of their snapshot is lazy if the host is fit for that. */
  readonly preparesDisks: boolean;
  readonly baseDirectory: string;
  /** Where `/proc`, `/sys` and `/etc` are. */
  readonly root?: string;
}

/** For `quarry doctor`: whether this host is fit for whole base files, and for lazy ones if they are on. */
export async function checkBaseFiles(
  placer: Pick<Placer, 'status'>,
  host: Host,
  options: AbortOptions,
): Promise<readonly Finding[]> {
  const { isLazy, preparesDisks, baseDirectory } = host;
  const problems: HostProblem[] = [];
  const add = (message: string, advice: string): void => void problems.push({ message, advice });
  const status = await placer.status(options).catch((error: unknown) => {
    options.signal?.throwIfAborted();
    add(
      messageOf(error),
      'Run "systemctl enable --now quarry-placer.socket". The log is in "journalctl -u quarry-placer".',
    );
  });
  problems.push(...(status?.problems ?? []));
  if (status && resolve(status.baseDirectory) !== baseDirectory)
    add(
      `Nova keeps base files in ${status.baseDirectory}, not in ${baseDirectory}`,
      'Set nova.instancesPath to instances_path of Nova. Its subdirectory_name must be "_base".',
    );
  const directory = ownDirectoryIn(baseDirectory);
  await checkUsable(directory).catch((error: unknown) =>
    add(
      `this daemon cannot use ${directory} (${errorCode(error)})`,
      'Run "systemctl restart quarry-node", which creates it. Its file system must have POSIX ACLs. Check the mode of the directories above it.',
    ),
  );
  const lazyProblems = isLazy ? [...(status?.lazyProblems ?? []), ...(await findMountProblems(host))] : [];
  const warnings = (effect: string, found: readonly HostProblem[]): readonly Finding[] =>
    found.map(({ message, advice }) => ({
      check: 'base files',
      level: 'warning',
      message: `${effect}: ${message}`,
      advice,
    }));
  const findings = [
    ...warnings('Nova downloads and converts each image', problems),
    ...warnings('this host is not fit for lazy base files', lazyProblems),
  ];
  const obstacle = preparesDisks ? status?.lazyProblems[0] : undefined;
  const limit = obstacle ? `, but an unshelve gets no lazy one and takes longer: ${obstacle.message}` : '';
  const message = `this host is fit for ${isLazy ? 'lazy' : 'whole'} base files${limit}`;
  return findings.length > 0 ? findings : [{ check: 'base files', level: 'ok', message, advice: '' }];
}

/** The placer creates the files. The daemon must list them, and its unit must not make them read-only. */
async function checkUsable(directory: string): Promise<void> {
  await access(directory, constants.R_OK | constants.X_OK);
  const real = `${await realpath(directory)}/`;
  const above = (await readMounts()).filter(({ path }) => real.startsWith(join(path, '/')));
  const nearest = above.toSorted((a, b) => a.path.length - b.path.length).at(-1);
  if (nearest?.isReadOnly) throw Object.assign(new Error('it is read-only'), { code: 'EROFS' });
}

async function findMountProblems({ baseDirectory, root = '/' }: Host): Promise<readonly HostProblem[]> {
  const problems: HostProblem[] = [];
  const add = (message: string, advice: string): void => void problems.push({ message, advice });
  // These files exist only on some hosts.
  const read = (path: string): Promise<string> => readFile(join(root, path), 'utf8').catch(() => '');
  const directory = await realpath(ownDirectoryIn(baseDirectory)).catch(() => ownDirectoryIn(baseDirectory));
  const mount = lazyMountPath(directory);
  if (!(await findLazyMount(baseDirectory, root))) {
    if (!/\bfuse$/m.test(await read('proc/filesystems'))) add('the kernel has no FUSE', 'Run "modprobe fuse".');
    add(
      `nothing is mounted at ${mount}`,
      'Run "systemctl enable --now quarry-files". The log is in "journalctl -u quarry-files".',
    );
  }
  // Another check reports a missing directory.
  if ((((await stat(directory).catch(() => undefined))?.mode ?? 1) & 1) === 0)
    add(`QEMU cannot pass through ${directory}`, `Run "chmod o+x ${directory}".`);
  // libvirt's helper writes the profile of each guest. It must read the backing file to list it there.
  const helper = 'etc/apparmor.d/usr.lib.libvirt.virt-aa-helper';
  if ((await read('sys/module/apparmor/parameters/enabled')).startsWith('Y') && (await exists(join(root, helper)))) {
    const rules = (await read(helper)) + (await read('etc/apparmor.d/local/usr.lib.libvirt.virt-aa-helper'));
    const trees = [...rules.matchAll(/^\s*(\/\S*\/)\*\* +r/gm)].map(([, tree = '']) => tree);
    if (!trees.some((tree) => `${mount}/`.startsWith(tree)))
      add(
        'AppArmor may not let libvirt read lazy files',
        `Add "${mount}/** r," to /etc/apparmor.d/local/usr.lib.libvirt.virt-aa-helper, and reload AppArmor.`,
      );
  }
  return problems;
}
