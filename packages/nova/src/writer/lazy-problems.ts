/**
 * Determines whether base files on this host can be symlinks to lazy files. Both the disk writer and `quarry doctor`
 * use the result.
 */
import { readFile, stat } from 'node:fs/promises';
import { join } from 'node:path';
import { fromJson } from '@quarry/runtime/schema';
import * as v from 'valibot';
import { ownDirectoryIn } from './instance-files.ts';
import { findLazyMount, findReaderProblems } from './lazy-mount.ts';
import type { NovaConfig } from './nova-config.ts';
import type { HostProblem, LazyProblem } from './disk-writer.ts';
import type { RunningNova } from './running-nova.ts';

const DAY_SECONDS = 24 * 3600;
const OTHERS_ENTER = 0o001;
const ONLY_WHOLE = 'No action needed. Guests on this host boot from whole base files.';

/**
 * Returns the problems that rule out lazy files. `root` is the directory that contains `/proc` and `/sys`. Does not
 * reject if a file is missing.
 */
export async function findLazyProblems(running: RunningNova, root = '/'): Promise<readonly LazyProblem[]> {
  const nova = running.config();
  const confinement = await findConfinement(running, root);
  return [
    ...(await findSettingProblems(nova)),
    ...(await findMountProblems(running, root)),
    ...(confinement ? [{ message: confinement, advice: ONLY_WHOLE, isPermanent: true, isOnlyForGuests: true }] : []),
  ];
}

async function findSettingProblems({ usesRsync, instancesPath }: NovaConfig): Promise<readonly HostProblem[]> {
  const problems: HostProblem[] = [];
  if (usesRsync)
    problems.push({
      message: 'Nova copies base files with rsync, which skips symlinks',
      advice: 'Set remote_filesystem_transport=ssh in the [libvirt] section of nova.conf.',
    });
  // Every nova-compute that uses the directory records its host name and a timestamp in seconds in this file.
  const times = await readFile(join(instancesPath, 'compute_nodes'), 'utf8')
    .then((text) => Object.values(fromJson(v.record(v.string(), v.number()))(text)))
    .catch(() => []); // Nova has not written the file yet, or is writing it now
  if (times.filter((time) => time > Math.max(...times) - DAY_SECONDS).length > 1)
    problems.push({ message: `other hosts use ${instancesPath}`, advice: ONLY_WHOLE, isPermanent: true });
  return problems;
}

async function findMountProblems(running: RunningNova, root: string): Promise<readonly HostProblem[]> {
  const { baseDirectory } = running.config();
  const mount = await findLazyMount(baseDirectory, root);
  if (!mount) {
    const advice =
      'Run "systemctl enable --now quarry-fuse". The service requires FUSE. For the log, run "journalctl -u quarry-fuse".';
    return [{ message: 'quarry-fuse.service is not running', advice }];
  }
  const directory = ownDirectoryIn(baseDirectory);
  const found = await stat(directory).catch(() => undefined); // another check reports a missing directory
  if (found && (found.mode & OTHERS_ENTER) === 0)
    return [{ message: `QEMU has no permission to traverse ${directory}`, advice: `Run "chmod o+x ${directory}".` }];
  return await findReaderProblems(running, mount);
}

/**
 * Detects security modules that make lazy files unsafe for guests.
 *
 * - AppArmor: libvirt resolves the symlink when it writes the guest's profile, and QEMU opens the file later. If the
 *   complete file replaces the link in between, the guest fails to start. Neither Nova nor libvirt holds a lock during
 *   that window.
 * - SELinux: the policy may prevent systemd from holding `/dev/fuse` open, so restarting `quarry fuse` would break the
 *   guests' reads.
 */
async function findConfinement(running: RunningNova, root: string): Promise<string | undefined> {
  // These files exist only on some hosts.
  const read = (path: string): Promise<string> => readFile(path, 'utf8').catch(() => '');
  const libvirt = running.config().process && (await running.findLibvirt());
  const label = libvirt ? await read(join(libvirt, 'attr/current')) : '';
  if (label.includes('(enforce)'))
    return 'AppArmor confines guests, and could deny them access to a lazy file once it is complete';
  const mode = await read(join(root, 'sys/fs/selinux/enforce'));
  // A container may hide the SELinux mode. In that case, libvirt's security label still shows that the host uses
  // SELinux.
  const isEnforcing = mode === '' ? /^\w+_u:/.test(label) : mode.startsWith('1');
  return isEnforcing
    ? "SELinux is enforcing, which could break guests' reads from lazy files during an upgrade"
    : undefined;
}
