/**
 * Reads the settings of nova-compute through its running process, because a containerized Nova does not use the host's
 * configuration files.
 */
import { stat } from 'node:fs/promises';
import { basename, join } from 'node:path';
import { describeNovaProcess, findLibvirt, findNovaProcesses, type NovaProcess } from '../nova-process.ts';
import { routeOf } from '../nova-route.ts';
import { readFilesOfProcess } from '../nova-settings.ts';
import type { NovaPaths } from './instance-files.ts';
import { parseNovaConfig, type NovaConfig } from './nova-config.ts';

/**
 * Tracks the settings of the running nova-compute. The paths in every result are those that the disk writer started
 * with, and only the other settings change.
 */
export interface RunningNova {
  /** The result of the latest `learnFrom` or `search`. Initially, the settings that the disk writer started with. */
  config(): NovaConfig;
  /** Reads the settings of the process that holds one of Nova's locks. */
  learnFrom(pid: string): Promise<NovaConfig>;
  /** Finds the running nova-compute and reads its settings. */
  search(): Promise<NovaConfig>;
  /** Returns libvirt's directory in `/proc`. */
  findLibvirt(): Promise<string | undefined>;
}

/**
 * `configured` applies while no nova-compute process is known or its files cannot be read. `root` is the directory that
 * contains `/proc`.
 */
export function followNova(configured: NovaConfig, root = '/'): RunningNova {
  let current = configured;
  let libvirt: string | undefined;
  const configOf = async (process: NovaProcess | undefined): Promise<NovaConfig> => {
    if (!process) return configured;
    // Nova reads its configuration only at startup, so the result stays valid for the lifetime of the process.
    const known = current.process;
    const isKnown = known?.directory === process.directory && known.startTicks === process.startTicks;
    if (isKnown && current.unreadable.length === 0) return current;
    return await readConfigOf(process, configured);
  };
  return {
    config: () => current,
    async learnFrom(pid) {
      const learned = await configOf(await describeNovaProcess(pid, root));
      current = learned;
      return learned;
    },
    async search() {
      const processes = await findNovaProcessesOf(configured, root);
      const found = await Promise.all(processes.map(configOf));
      // Prefer the process that uses this instances directory, because Ironic's nova-compute may run on the same host.
      current = found.find(({ otherDirectory }) => otherDirectory === undefined) ?? found[0] ?? configured;
      return current;
    },
    async findLibvirt() {
      libvirt = await findLibvirt(root, libvirt);
      return libvirt;
    },
  };
}

/** Returns the nova-compute processes that run as root or as the owner of the instances directory. */
async function findNovaProcessesOf({ instancesPath }: NovaPaths, root: string): Promise<readonly NovaProcess[]> {
  const owner = await stat(instancesPath).catch(() => undefined); // `findProblems` reports a missing directory
  return await findNovaProcesses(root, owner?.uid ?? 0);
}

async function readConfigOf(process: NovaProcess, configured: NovaConfig): Promise<NovaConfig> {
  const files = await readFilesOfProcess(process);
  const { texts, unreadable } = files;
  if (unreadable.length > 0) return { ...configured, process, ...(!configured.hasFiles && { unreadable }) };
  const { instancesPath, baseDirectory, overrides = [] } = configured;
  const ofNova = parseNovaConfig(texts);
  const isSame =
    basename(ofNova.baseDirectory) === basename(baseDirectory) &&
    (await isDirectoryOfNova(instancesPath, process, ofNova.instancesPath));
  const otherDirectory = isSame ? undefined : ofNova.baseDirectory;
  const settings = parseNovaConfig([...texts, ...overrides]);
  const route = routeOf(files, join(process.directory, 'root'));
  return { ...settings, instancesPath, baseDirectory, overrides, unreadable, process, route, otherDirectory };
}

/** Whether `path` is the same directory that the process sees as `novaPath`. */
export async function isDirectoryOfNova(path: string, { directory }: NovaProcess, novaPath: string): Promise<boolean> {
  // A directory that cannot be inspected is treated as different.
  const examine = (each: string) => stat(each, { bigint: true }).catch(() => undefined);
  const [own, ofNova] = await Promise.all([examine(path), examine(join(directory, 'root', novaPath))]);
  return own !== undefined && own.dev === ofNova?.dev && own.ino === ofNova.ino;
}
