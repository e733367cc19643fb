import { constants } from 'node:fs';
import { access, readFile, realpath, stat, statfs } from 'node:fs/promises';
import { hostname } from 'node:os';
import { join, sep } from 'node:path';
import { isProvided } from '@quarry/files/protocol';
import { errorCode } from '@quarry/runtime';
import { supportsAcls } from '@quarry/runtime/linux';
import type { NovaProcess } from '../nova-process.ts';
import { parseNovaSettings, readNovaFiles } from '../nova-settings.ts';
import { ignoreMissing, ownDirectoryIn } from './instance-files.ts';
import type { NovaPaths } from './instance-files.ts';
import type { HostProblem } from './disk-writer.ts';

/** The settings of nova-compute that decide whether Quarry can write its files. */
export interface NovaConfig extends NovaPaths {
  /** The name by which Nova knows this host. */
  readonly host: string;
  /** `qcow2`, `raw`, `flat`, `rbd`, `lvm` or `ploop`. */
  readonly imagesType: string;
  readonly forceRawImages: boolean;
  readonly verifiesSignatures: boolean;
  /** Whether Nova locks files in `locks` while it fetches a base file. */
  readonly locksFiles: boolean;
  /** Whether Nova copies base files from other hosts with rsync, which skips links. */
  readonly usesRsync: boolean;
  /** Whether the operator has changed which VMDK files Nova accepts. */
  readonly limitsVmdk: boolean;
  /** Whether Nova's downloads wait for each other, with the locks of their files held. */
  readonly limitsDownloads: boolean;
  /** Disk space that Nova does not offer to instances. */
  readonly reservedDiskMib: number;
  /** Why files could not be read. The settings in them are unknown. */
  readonly unreadable: readonly string[];
  /** Whether any file was read. Otherwise the settings are only defaults and overrides. */
  readonly hasFiles?: boolean;
  /** Texts of settings that win over Nova's files. */
  readonly overrides?: readonly string[];
  /** The nova-compute that has these settings. */
  readonly process?: NovaProcess;
  /** The `_base` of `process`, if it is not `baseDirectory`. */
  readonly otherDirectory?: string | undefined;
}

/**
 * Reads the configuration of this host's nova-compute, or only `files`. `overrides` are lines such as
 * `libvirt.images_type=qcow2`; settings without a section belong to `[DEFAULT]`.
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

/** The defaults are those of Nova. */
export function parseNovaConfig(texts: readonly string[]): Omit<NovaConfig, 'unreadable'> {
  const settings = parseNovaSettings(texts);
  const textOf = (key: string, otherwise: string): string =>
    (settings.get(key) ?? otherwise).replaceAll(/\$\{?(\w+)\}?/g, (_, name: string) =>
      name === 'state_path' ? textOf('DEFAULT.state_path', '/var/lib/nova') : `$${name}`,
    );
  const isOn = (key: string, otherwise: boolean): boolean =>
    settings.has(key) ? /^(true|yes|on|1)$/i.test(textOf(key, '')) : otherwise;
  const instancesPath = textOf('DEFAULT.instances_path', '$state_path/instances');
  const imagesType = textOf('libvirt.images_type', 'default');
  const ofDefault = isOn('DEFAULT.use_cow_images', true) ? 'qcow2' : 'flat';
  return {
    host: textOf('DEFAULT.host', hostname()),
    instancesPath,
    baseDirectory: join(instancesPath, textOf('image_cache.subdirectory_name', '_base')),
    imagesType: imagesType === 'default' ? ofDefault : imagesType,
    forceRawImages: isOn('DEFAULT.force_raw_images', true),
    verifiesSignatures: isOn('glance.verify_glance_signatures', false),
    locksFiles: !isOn('oslo_concurrency.disable_process_locking', isOn('DEFAULT.disable_process_locking', false)),
    usesRsync: textOf('libvirt.remote_filesystem_transport', 'ssh') === 'rsync',
    limitsVmdk: settings.has('compute.vmdk_allowed_types'),
    reservedDiskMib: Number(textOf('DEFAULT.reserved_host_disk_mb', '0')),
    limitsDownloads: Number(textOf('compute.max_concurrent_disk_ops', '0')) > 0,
  };
}

/** File systems that other hosts may write to: statfs(2), `f_type`. */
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
  const advice = 'Nothing needs a repair. Nova still gets its images through the gateway, and converts them itself.';
  return { message, advice, isPermanent: true };
}

/** Why no base file and no disk can be written on a host with these settings of Nova. */
export function findConfigProblems(nova: NovaConfig): readonly HostProblem[] {
  const { imagesType, forceRawImages, verifiesSignatures, locksFiles, unreadable } = nova;
  const problems: HostProblem[] = [];
  const add = (message: string, advice: string): void => void problems.push({ message, advice });
  // File modes stop Nova from taking an empty download, and from writing into a file of Quarry's cache.
  if (nova.process?.ignoresModes)
    problems.push(permanent('nova-compute runs as root or with CAP_DAC_OVERRIDE, so it ignores file modes'));
  if (unreadable.length > 0)
    add(
      `cannot read the configuration of Nova: ${unreadable.join(', ')}`,
      `Start nova-compute. Run the writer as its user and group (User= in ${SERVICE}), with the process ids of the host.`,
    );
  if (nova.otherDirectory !== undefined)
    add(
      `nova-compute keeps base files in its ${nova.otherDirectory}, which is not ${nova.baseDirectory} of the writer`,
      'Give the writer that directory of instances: mount it, or name it with "--nova-set instances_path=PATH".',
    );
  if (imagesType !== 'qcow2') problems.push(permanent(`images_type is ${imagesType}`));
  if (!forceRawImages) problems.push(permanent('force_raw_images is False'));
  if (verifiesSignatures) problems.push(permanent('Nova verifies signatures of images'));
  if (!locksFiles)
    add(
      'disable_process_locking is on',
      'Quarry recognises the downloads of Nova by its lock files. Remove this setting.',
    );
  return problems;
}

/** Also examines the directories of Nova. */
export async function findProblems(nova: NovaConfig): Promise<readonly HostProblem[]> {
  return [...findConfigProblems(nova), ...(await findHashProblems()), ...(await findDirectoryProblems(nova))];
}

/** Nova gets no SHA-512 for a prepared download. If the preparation fails, it needs MD5 to check the image. */
export async function findHashProblems(root = '/'): Promise<readonly HostProblem[]> {
  // Only kernels that have this mode have the file.
  const fips = await readFile(join(root, 'proc/sys/crypto/fips_enabled'), 'utf8').catch(() => '');
  if (!fips.startsWith('1')) return [];
  return [permanent('this host is in FIPS mode, so Nova has no MD5')];
}

/** The name of the file system of this path, if other hosts may write to it. */
export async function findNetworkFileSystem(path: string): Promise<string | undefined> {
  return NETWORK_FILE_SYSTEMS.get((await statfs(path)).type);
}

/** Why the file system of the instances can hold no files of Quarry, as a clause. Rejects with the system's errors. */
export async function findUnfitFileSystem({ instancesPath, baseDirectory }: NovaPaths): Promise<string | undefined> {
  const network = await findNetworkFileSystem(instancesPath);
  if (network !== undefined) return `${instancesPath} is on ${network}`;
  // A daemon with Nova's user has got its directory without an access control list.
  if (supportsAcls(instancesPath) || (await isProvided(ownDirectoryIn(baseDirectory)))) return undefined;
  return `the file system of ${instancesPath} has no POSIX ACLs`;
}

async function findDirectoryProblems({ instancesPath, baseDirectory }: NovaConfig): Promise<readonly HostProblem[]> {
  const problem = (message: string, advice: string): readonly HostProblem[] => [{ message, advice }];
  try {
    const unfit = await findUnfitFileSystem({ instancesPath, baseDirectory });
    if (unfit !== undefined) return [permanent(unfit)];
    const { uid } = await stat(instancesPath);
    const ownUid = process.getuid?.();
    if (uid !== ownUid)
      return problem(
        `${instancesPath} belongs to user ${uid}, but the writer runs as user ${ownUid}`,
        `Set User= in ${SERVICE} to the user of nova-compute ("systemctl edit ${SERVICE}").`,
      );
    await access(instancesPath, constants.W_OK);
    await access(baseDirectory, constants.W_OK).catch(ignoreMissing);
    if (!(await isInside(baseDirectory, instancesPath)))
      return problem(`${baseDirectory} is a link to another directory`, 'Mount the other directory there instead.');
    return [];
  } catch (error) {
    const code = errorCode(error) ?? String(error);
    return problem(
      `cannot write to ${instancesPath}: ${code}`,
      code === 'EROFS'
        ? `Add ReadWritePaths=${instancesPath} to ${SERVICE} ("systemctl edit ${SERVICE}").`
        : 'Check instances_path in the configuration of Nova, and the owner and mode of this directory.',
    );
  }
}

/** Whether a path is missing, or below `directory` after all links are followed. */
export async function isInside(path: string, directory: string): Promise<boolean> {
  const target = await realpath(path).catch(ignoreMissing);
  return target === undefined || target.startsWith((await realpath(directory)) + sep);
}
