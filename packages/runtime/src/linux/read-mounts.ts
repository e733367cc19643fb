import { readFile } from 'node:fs/promises';
import { join } from 'node:path';

export interface Mount {
  /** The mount ID, which differs between mount namespaces. */
  readonly id: string;
  readonly device: string;
  /** The directory within the file system that is mounted at `path`. */
  readonly root: string;
  readonly path: string;
  readonly type: string;
  readonly isReadOnly: boolean;
  /** Whether the mount takes part in mount propagation. */
  readonly isPropagated: boolean;
}

/**
 * Lists the mounts of a process, given its `/proc` directory. A later mount hides an earlier one at the same path.
 * Returns an empty list if the process has exited or `/proc` is not available. Source: proc_pid_mountinfo(5).
 */
export async function readMounts(directory = '/proc/self'): Promise<readonly Mount[]> {
  const text = await readFile(join(directory, 'mountinfo'), 'utf8').catch(() => ''); // the process may have exited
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
