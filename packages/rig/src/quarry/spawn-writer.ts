import { startProcess } from '../system/processes.ts';
import type { RunningProcess, StartProcessOptions } from '../system/processes.ts';

export interface WriterOptions extends StartProcessOptions {
  readonly socket: string;
  /** Nova's `instances_path`. */
  readonly instances: string;
  /** The Nova API. Without it, the host writes base files but prepares no disks. */
  readonly novaUrl?: string;
  /** Additional flags for the disk writer only. */
  readonly flags?: readonly string[];
}

export interface RunningWriter extends RunningProcess {
  /** The flags that make a node use this disk writer. */
  readonly nodeFlags: readonly string[];
}

/** Starts a disk writer without waiting for it to listen. `quarry` is the command that runs Quarry. */
export function spawnWriter(
  name: string,
  quarry: readonly string[],
  { socket, instances, novaUrl, flags = [], ...options }: WriterOptions,
): RunningWriter {
  const nova = novaUrl === undefined ? [] : ['--unshelve-nova', novaUrl];
  const args = ['writer', '--listen', socket, '--nova-set', `instances_path=${instances}`, ...nova, ...flags];
  const nodeFlags = [...nova, '--unshelve-instances', instances, '--unshelve-writer', socket];
  return { ...startProcess(name, [...quarry, ...args], options), nodeFlags };
}
