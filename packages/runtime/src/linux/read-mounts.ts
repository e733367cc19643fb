import { readFile } from 'node:fs/promises';
import { join } from 'node:path';

export interface Mount {
  /** Differs between mount namespaces. */
  readonly id: string;
  readonly device: string;
  /** The directory of the file system that appears at `path`. */
  readonly root: string;
  readonly path: string;
  readonly type: string;
  readonly isReadOnly: boolean;
  /** Whether it takes part in the propagation of mounts. */
  readonly isPropagated: boolean;
}

/**
 * The mounts of the process with this directory in `/proc`. A later mount hides an earlier one at the same path. Empty
 * if the process has ended, or if there is no `/proc`. Source: proc_pid_mountinfo(5).
 */
export async function readMounts(directory = '/proc/self'): Promise<readonly Mount[]> {
  const text = await readFile(join(directory, 'mountinfo'), 'utf8').catch(() => ''); // an ended process has no files
  return text.split('\n').filter(Boolean).map(parseMount);
}

function parseMount(line: string): Mount {
  const [ofMount = '', ofFileSystem = ''] = line.split(' - ');
  const [id = '', , device = '', root = '', path = '', options = '', ...tags] = ofMount.split(' ');
  const [type = '', , fileSystemOptions = ''] = ofFileSystem.split(' ');
  const isReadOnly = `${options},${fileSystemOptions}`.split(',').includes('ro');
  const isPropagated = tags.some((tag) => /^(shared|master):/.test(tag));
  return { id, device, root: decodePath(root), path: decodePath(path), type, isReadOnly, isPropagated };
}

function decodePath(escaped: string): string {
  return escaped.replaceAll(/\\([0-7]{3})/g, (_, code: string) => String.fromCharCode(Number.parseInt(code, 8)));
}
