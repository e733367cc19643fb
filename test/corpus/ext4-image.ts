// Builds a real ext4 file system in a file using only e2fsprogs, so neither root nor a mount is needed. Everything that
// mke2fs or debugfs would otherwise take from the machine (time, UUID, configuration, features) is set explicitly, so
// the same calls always produce the same bytes.
import { execFile } from 'node:child_process';
import { open, truncate, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { promisify } from 'node:util';

const run = promisify(execFile);

const blockBytes = 4096;

export interface Ext4Image {
  /** Runs debugfs commands in order. Rejects if any of them reports an error. */
  edit(commands: readonly string[]): Promise<void>;
  /** Returns the disk blocks that store a file (a path or `<inode>`), in file order. */
  blocksOf(file: string): Promise<number[]>;
  /** Overwrites blocks without touching file system metadata, like a guest that rewrites a file in place. */
  change(blocks: readonly number[], change: (bytes: Buffer) => void): Promise<void>;
  /** Rejects if e2fsck finds any errors. */
  check(): Promise<void>;
}

export interface Ext4Options {
  /** An empty directory for temporary scripts. */
  readonly workDir: string;
  readonly signal: AbortSignal;
}

const features = [
  'none',
  'has_journal',
  'ext_attr',
  'dir_index',
  'filetype',
  'extent',
  '64bit',
  'flex_bg',
  'sparse_super',
  'large_file',
  'huge_file',
  'dir_nlink',
  'extra_isize',
  'metadata_csum',
];

/** Creates an empty file system. `createdAt` is in seconds since the Unix epoch. */
export async function formatExt4(
  path: string,
  { diskBytes, uuid, createdAt }: { readonly diskBytes: number; readonly uuid: string; readonly createdAt: number },
  { workDir, signal }: Ext4Options,
): Promise<void> {
  const config = join(workDir, 'mke2fs.conf');
  await writeFile(config, '[defaults]\n[fs_types]\n\text4 = {\n\t}\n');
  await writeFile(path, '');
  await truncate(path, diskBytes);
  const extended = `hash_seed=${uuid},lazy_itable_init=0,lazy_journal_init=0,root_owner=0:0,nodiscard`;
  const shape = ['-t', 'ext4', '-b', String(blockBytes), '-I', '256', '-i', '16384', '-m', '1', '-J', 'size=4'];
  await run(
    'mke2fs',
    ['-q', '-F', ...shape, '-U', uuid, '-L', 'root', '-O', features.join(','), '-E', extended, path],
    {
      env: toolEnvironment({ MKE2FS_CONFIG: config, E2FSPROGS_FAKE_TIME: String(createdAt) }),
      signal,
    },
  );
}

/** Opens the existing file system in the file at `path`. */
export function openExt4(path: string, { workDir, signal }: Ext4Options): Ext4Image {
  const debugfs = async (...args: string[]): Promise<string> => {
    const { stdout, stderr } = await run('debugfs', [...args, path], {
      env: toolEnvironment({}),
      signal,
      maxBuffer: 1 << 30,
    });
    // debugfs continues after an error and exits with 0, so treat any stderr line but the version banner as an error.
    const errors = stderr.split('\n').filter((line) => line !== '' && !/^debugfs \d/.test(line));
    if (errors.length > 0) throw new Error(`debugfs on ${path}: ${errors.slice(0, 5).join('; ')}`);
    return stdout;
  };
  return {
    async edit(commands) {
      const script = join(workDir, 'edit.debugfs');
      await writeFile(script, `${commands.join('\n')}\n`);
      await debugfs('-w', '-f', script);
    },
    async blocksOf(file) {
      const listed = await debugfs('-R', `blocks ${file}`);
      return listed.trim().split(/\s+/).filter(Boolean).map(Number);
    },
    async change(blocks, change) {
      const file = await open(path, 'r+');
      try {
        for (const block of blocks) {
          const bytes = Buffer.alloc(blockBytes);
          await file.read(bytes, 0, blockBytes, block * blockBytes);
          change(bytes);
          await file.write(bytes, 0, blockBytes, block * blockBytes);
        }
      } finally {
        await file.close();
      }
    },
    async check() {
      await run('e2fsck', ['-f', '-n', path], { env: toolEnvironment({}), signal });
    },
  };
}

/** Adds the sbin directories to PATH, because Debian installs the file system tools there and only root has them. */
export function toolEnvironment(more: Record<string, string>): NodeJS.ProcessEnv {
  return { ...process.env, PATH: `${process.env['PATH']}:/usr/sbin:/sbin`, LC_ALL: 'C', TZ: 'UTC', ...more };
}
