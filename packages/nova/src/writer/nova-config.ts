import { constants } from 'node:fs';
import { access, readFile, realpath, stat, statfs } from 'node:fs/promises';
import { join, sep } from 'node:path';
import { isBaseDirectoryReady } from '@quarry/files/protocol';
import { errorCode } from '@quarry/runtime';
import { supportsAcls } from '@quarry/runtime/linux';
import type { NovaProcess } from '../nova-process.ts';
import type { NovaRoute } from '../nova-route.ts';
import { readNovaFiles } from '../nova-settings.ts';
import { NOVA_OPTIONS, parseNovaSettings } from '../oslo-config.ts';
import { ignoreMissing, ownDirectoryIn } from './instance-files.ts';
import type { NovaPaths } from './instance-files.ts';
import type { HostProblem } from './disk-writer.ts';

/** The nova-compute settings that determine whether Quarry can write Nova's files. */
export interface NovaConfig extends NovaPaths {
  /** This host's name in Nova. */
  readonly host: string;
  /** `qcow2`, `raw`, `flat`, `rbd`, `lvm` or `ploop`. */
  readonly imagesType: string;
  readonly forceRawImages: boolean;
  readonly verifiesSignatures: boolean;
  /** Whether Nova reserves the space of each disk in advance, so that a full file system cannot stop a guest. */
  readonly preallocates: boolean;
  /** Whether Nova holds a file lock in `locks` while it downloads a base file. */
  readonly locksFiles: boolean;
  /** Whether Nova copies base files from other hosts with rsync, which skips symlinks. */
  readonly usesRsync: boolean;
  /** Whether the operator has changed which VMDK types Nova accepts. */
  readonly limitsVmdk: boolean;
  /** Whether Nova limits concurrent downloads, so that they wait for each other while holding their base file locks. */
  readonly limitsDownloads: boolean;
  /** Disk space that Nova does not offer to instances. */
  readonly reservedDiskMib: number;
  /** The configuration files that could not be read, each with the reason. Any settings in them are unknown. */
  readonly unreadable: readonly string[];
  /** Whether any configuration file was read. If not, the settings consist only of defaults and overrides. */
  readonly hasFiles?: boolean;
  /** INI fragments that take precedence over Nova's configuration files. */
  readonly overrides?: readonly string[];
  /** The nova-compute process that these settings were read from. */
  readonly process?: NovaProcess;
  /** Known only if the files of `process` were read. */
  readonly route?: NovaRoute;
  /** The `_base` directory of `process`, if it differs from `baseDirectory`. */
  readonly otherDirectory?: string | undefined;
}

/**
 * Reads the configuration of this host's nova-compute, or only `files` if given. `overrides` are lines such as
 * `libvirt.images_type=qcow2`, and a setting without a section belongs to `[DEFAULT]`.
 */
export async function readNovaConfig({
  files,
  overrides = [],
}: {
  readonly files?: readonly string[] | undefined;
  readonly overrides?: readonly string[] | undefined;
}): Promise<NovaConfig> {
  const { texts, unreadable } = await readNovaFiles({ files });
  const isMissing = texts.length === 0 && unreadable.length === 0 && overrides.length === 0;
  const sections = overrides.map(asSection);
  return {
    ...parseNovaConfig([...texts, ...sections]),
    hasFiles: texts.length > 0,
    overrides: sections,
    unreadable: isMissing ? ['/etc/nova/nova.conf (ENOENT)'] : unreadable,
  };
}

function asSection(line: string): string {
  const [, section = 'DEFAULT', setting] = /^(?:(\w+)[.])?(\w+\s*=.*)$/.exec(line) ?? [];
  return `[${section}]\n${setting ?? ''}`;
}

/** Unset options have the same defaults as in Nova. */
export function parseNovaConfig(texts: readonly string[]): Omit<NovaConfig, 'unreadable'> {
  const { text, isOn, list } = parseNovaSettings(texts);
  const instancesPath = text('DEFAULT.instances_path');
  const imagesType = text('libvirt.images_type');
  const ofDefault = isOn('DEFAULT.use_cow_images') ? 'qcow2' : 'flat';
  return {
    host: text('DEFAULT.host'),
    instancesPath,
    baseDirectory: join(instancesPath, text('image_cache.subdirectory_name')),
    imagesType: imagesType === 'default' ? ofDefault : imagesType,
    forceRawImages: isOn('DEFAULT.force_raw_images'),
    verifiesSignatures: isOn('glance.verify_glance_signatures'),
    preallocates: text('DEFAULT.preallocate_images') === 'space',
    locksFiles: !isOn('oslo_concurrency.disable_process_locking'),
    usesRsync: text('libvirt.remote_filesystem_transport') === 'rsync',
    limitsVmdk: list('compute.vmdk_allowed_types').join() !== NOVA_OPTIONS['compute.vmdk_allowed_types'].default,
    reservedDiskMib: Number(text('DEFAULT.reserved_host_disk_mb')),
    limitsDownloads: Number(text('compute.max_concurrent_disk_ops')) > 0,
  };
}

/** File systems that other hosts may also write to, keyed by `f_type` from statfs(2). */
const NETWORK_FILE_SYSTEMS: ReadonlyMap<number, string> = new Map([
  [0x6969, 'NFS'],
  [0xff534d42, 'CIFS'],
  [0xfe534d42, 'SMB'],
  [0x00c36400, 'CephFS'],
  [0x65735546, 'FUSE'],
  [0x01021997, '9P'],
  [0x0bd00bd0, 'Lustre'],
  [0x47504653, 'GPFS'],
  [0x19830326, 'BeeGFS'],
  [0x7461636f, 'OCFS2'],
  [0x01161970, 'GFS2'],
]);
const SERVICE = 'quarry-writer.service';

function permanent(message: string): HostProblem {
  const advice = 'No action needed. Nova still downloads its images through the gateway, and converts them itself.';
  return { message, advice, isPermanent: true };
}

/** Returns the reasons why these Nova settings prevent Quarry from writing any base files or disks. */
export function findConfigProblems(nova: NovaConfig): readonly HostProblem[] {
  const { imagesType, forceRawImages, verifiesSignatures, locksFiles, unreadable } = nova;
  const problems: HostProblem[] = [];
  const add = (message: string, advice: string): void => void problems.push({ message, advice });
  // Quarry relies on file modes to stop Nova from accepting an empty download and from overwriting a file that belongs
  // to Quarry's cache.
  if (nova.process?.ignoresModes)
    problems.push(permanent('nova-compute runs as root or with CAP_DAC_OVERRIDE, so it ignores file modes'));
  if (unreadable.length > 0)
    add(
      `cannot read the configuration of Nova: ${unreadable.join(', ')}`,
      `Correct any invalid line, and start nova-compute. Run the disk writer with the same user and group (User= in ${SERVICE}), in the host's PID namespace.`,
    );
  if (nova.otherDirectory !== undefined)
    add(
      `nova-compute keeps base files in ${nova.otherDirectory}, which is not the same directory as the disk writer's ${nova.baseDirectory}`,
      'Give the disk writer the same instances directory as nova-compute: mount it, or specify it with "--nova-set instances_path=PATH".',
    );
  if (imagesType !== 'qcow2') problems.push(permanent(`images_type is ${imagesType}`));
  if (!forceRawImages) problems.push(permanent('force_raw_images is False'));
  if (verifiesSignatures) problems.push(permanent('Nova verifies image signatures'));
  if (!locksFiles)
    add(
      'disable_process_locking is on',
      "Quarry uses Nova's lock files to recognize its downloads. Remove this setting.",
    );
  return problems;
}

/** Like `findConfigProblems`, but also checks for FIPS mode and inspects Nova's directories. */
export async function findProblems(nova: NovaConfig): Promise<readonly HostProblem[]> {
  return [...findConfigProblems(nova), ...(await findHashProblems()), ...(await findDirectoryProblems(nova))];
}

/**
 * Reports FIPS mode, which disables MD5. The metadata for a prepared download omits the SHA-512 hash, so if the
 * preparation fails, Nova needs MD5 to verify the image.
 */
export async function findHashProblems(root = '/'): Promise<readonly HostProblem[]> {
  // The file exists only on kernels that support FIPS mode.
  const fips = await readFile(join(root, 'proc/sys/crypto/fips_enabled'), 'utf8').catch(() => '');
  if (!fips.startsWith('1')) return [];
  return [permanent('this host is in FIPS mode, so Nova cannot use MD5')];
}

/** Returns the name of the path's file system if other hosts may also write to it, and undefined otherwise. */
export async function findNetworkFileSystem(path: string): Promise<string | undefined> {
  return NETWORK_FILE_SYSTEMS.get((await statfs(path)).type);
}

/**
 * Returns a clause that explains why the instances' file system cannot hold Quarry's files, or undefined if it can.
 * Rejects with file system errors.
 */
export async function findUnsupportedFileSystem({
  instancesPath,
  baseDirectory,
}: NovaPaths): Promise<string | undefined> {
  const network = await findNetworkFileSystem(instancesPath);
  if (network !== undefined) return `${instancesPath} is on ${network}`;
  // A daemon that runs as Nova's user needs no ACL, so a directory that is already set up is sufficient.
  if (supportsAcls(instancesPath) || (await isBaseDirectoryReady(ownDirectoryIn(baseDirectory)))) return undefined;
  return `the file system of ${instancesPath} does not support POSIX ACLs`;
}

async function findDirectoryProblems({ instancesPath, baseDirectory }: NovaConfig): Promise<readonly HostProblem[]> {
  const problem = (message: string, advice: string): readonly HostProblem[] => [{ message, advice }];
  try {
    const unsupported = await findUnsupportedFileSystem({ instancesPath, baseDirectory });
    if (unsupported !== undefined) return [permanent(unsupported)];
    const { uid } = await stat(instancesPath);
    const ownUid = process.getuid?.();
    if (uid !== ownUid)
      return problem(
        `${instancesPath} belongs to user ${uid}, but the disk writer runs as user ${ownUid}`,
        `Set User= in ${SERVICE} to the user that runs nova-compute ("systemctl edit ${SERVICE}").`,
      );
    await access(instancesPath, constants.W_OK);
    await access(baseDirectory, constants.W_OK).catch(ignoreMissing);
    if (!(await isInside(baseDirectory, instancesPath)))
      return problem(
        `${baseDirectory} is a symlink to another directory`,
        'Mount the other directory at that path instead.',
      );
    return [];
  } catch (error) {
    const code = errorCode(error) ?? String(error);
    return problem(
      `cannot write to ${instancesPath}: ${code}`,
      code === 'EROFS'
        ? `Add ReadWritePaths=${instancesPath} to ${SERVICE} ("systemctl edit ${SERVICE}").`
        : "Check instances_path in Nova's configuration, and the owner and permissions of this directory.",
    );
  }
}

/** Whether `path` is inside `directory` after resolving all symlinks. A missing path counts as inside. */
export async function isInside(path: string, directory: string): Promise<boolean> {
  const target = await realpath(path).catch(ignoreMissing);
  return target === undefined || target.startsWith((await realpath(directory)) + sep);
}
