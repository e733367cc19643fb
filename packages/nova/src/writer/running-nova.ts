/** The settings of nova-compute come from its process: in a container, the files of the host are not Nova's. */
import { stat } from 'node:fs/promises';
import { basename, join } from 'node:path';
import { describeNovaProcess, findLibvirt, findNovaProcesses, type NovaProcess } from '../nova-process.ts';
import { readFilesOfProcess } from '../nova-settings.ts';
import type { NovaPaths } from './instance-files.ts';
import { parseNovaConfig, type NovaConfig } from './nova-config.ts';

/** All results have the paths that the writer had at its start. Only their other settings change. */
export interface RunningNova {
  /** The result of the last call below. At first, the settings of the writer's start. */
  config(): NovaConfig;
  /** The settings of the process that holds one of Nova's locks. */
  learnFrom(pid: string): Promise<NovaConfig>;
  /** The settings of the nova-compute that runs now. */
  search(): Promise<NovaConfig>;
  /** The directory of libvirt in `/proc`. */
  findLibvirt(): Promise<string | undefined>;
}

/** `configured` applies while no nova-compute is known, or its files cannot be read. `root` has `/proc`. */
export function followNova(configured: NovaConfig, root = '/'): RunningNova {
  let current = configured;
  let libvirt: string | undefined;
  const configOf = async (process: NovaProcess | undefined): Promise<NovaConfig> => {
    if (!process) return configured;
    // Nova reads its files only at its start.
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
      // The nova-compute of Ironic may run on the same host.
      current = found.find(({ otherDirectory }) => otherDirectory === undefined) ?? found[0] ?? configured;
      return current;
    },
    async findLibvirt() {
      libvirt = await findLibvirt(root, libvirt);
      return libvirt;
    },
  };
}

/** The processes of nova-compute that can own this directory of instances. */
async function findNovaProcessesOf({ instancesPath }: NovaPaths, root: string): Promise<readonly NovaProcess[]> {
  const owner = await stat(instancesPath).catch(() => undefined); // `findProblems` reports a missing directory
  return await findNovaProcesses(root, owner?.uid ?? 0);
}

async function readConfigOf(process: NovaProcess, configured: NovaConfig): Promise<NovaConfig> {
  const { texts, unreadable } = await readFilesOfProcess(process);
  if (unreadable.length > 0) return { ...configured, process, ...(!configured.hasFiles && { unreadable }) };
  const { instancesPath, baseDirectory, overrides = [] } = configured;
  const ofNova = parseNovaConfig(texts);
  const isSame =
    basename(ofNova.baseDirectory) === basename(baseDirectory) &&
    (await isDirectoryOfNova(instancesPath, process, ofNova.instancesPath));
  const otherDirectory = isSame ? undefined : ofNova.baseDirectory;
  const settings = parseNovaConfig([...texts, ...overrides]);
  return { ...settings, instancesPath, baseDirectory, overrides, unreadable, process, otherDirectory };
}

/** Whether `path` is the directory that the process knows as `novaPath`. */
export async function isDirectoryOfNova(path: string, { directory }: NovaProcess, novaPath: string): Promise<boolean> {
  // A directory that cannot be examined is not the same.
  const examine = (each: string) => stat(each, { bigint: true }).catch(() => undefined);
  const [own, ofNova] = await Promise.all([examine(path), examine(join(directory, 'root', novaPath))]);
  return own !== undefined && own.dev === ofNova?.dev && own.ino === ofNova.ino;
}
