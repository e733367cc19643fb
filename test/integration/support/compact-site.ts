// Sets up a Glance file store on its own file system, and runs `quarry compact` on it as an operator would.
import { spawn } from 'node:child_process';
import { hash, randomBytes } from 'node:crypto';
import { once } from 'node:events';
import { chmod, chown, mkdtemp, readdir, readFile, rm, stat, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join, resolve } from 'node:path';
import { text } from 'node:stream/consumers';
import { daemonScript, nodeCommand } from '@quarry/rig';
import { expect, onTestFinished } from 'vitest';
import type { CompactReport } from '../../../packages/dedup/src/compact/compact-directory.ts';
import { mountPrivately, XFS } from './private-mount.ts';

export const MIB = 2 ** 20;
/** A user ID without a user name, as on an NFS server. */
export const OWNER = 42_415;
export const asUser = (id: number): string[] => ['setpriv', `--reuid=${id}`, `--regid=${OWNER}`, '--clear-groups'];

const checkout = resolve(import.meta.dirname, '../../..');
const base = randomBytes(16 * MIB);
export const BASE_BYTES = base.length;

/** Returns the base image with 1 MiB of new clusters inserted, which shifts the later clusters as in a qcow2 file. */
export function makeSnapshot(number: number): Buffer {
  const at = ((1 + number) * 7 * MIB) / 16;
  return Buffer.concat([base.subarray(0, at), randomBytes(MIB), base.subarray(at), randomBytes(512)]);
}

export async function createCompactSite(mount = XFS) {
  const root = await mkdtemp(join(tmpdir(), 'quarry-compact-'));
  const directory = join(root, 'images');
  await chmod(root, 0o755);
  const disk = await mountPrivately(mount, directory);
  onTestFinished(() => disk.close().then(() => rm(root, { recursive: true })));
  // Bind-mount the checkout, because it may be in a directory that other users cannot access.
  await disk.run(`chown ${OWNER}:${OWNER} "$0" && mkdir "$0.code" && mount --bind -o ro "${checkout}" "$0.code"`);
  const quarry = nodeCommand(daemonScript).map((word) => word.replace(checkout, `${directory}.code`));

  const start = (flags: readonly string[] = [], user: readonly string[] = []) => {
    const [file = '', ...args] = [...disk.prefix, ...user, ...quarry, 'compact', directory, ...flags];
    const child = spawn(file, args, { stdio: ['ignore', 'pipe', 'pipe'] });
    onTestFinished(() => void child.kill('SIGKILL'));
    const parts = [once(child, 'close'), text(child.stdout), text(child.stderr)] as const;
    return { child, ended: Promise.all(parts).then(([[code], out, err]) => ({ code: code as number, out, err })) };
  };
  return {
    ...disk,
    root,
    start,
    async compact(flags: readonly string[] = [], user: readonly string[] = []): Promise<CompactReport> {
      const outcome = await start(['--json', ...flags], user).ended;
      expect(outcome).toMatchObject({ code: 0, err: '' });
      return JSON.parse(outcome.out) as CompactReport;
    },
    async add(name: string, bytes: Uint8Array): Promise<void> {
      await writeFile(join(disk.path, name), bytes, { mode: 0o640, flush: true });
      await chown(join(disk.path, name), OWNER, OWNER);
    },
    /** Returns, for each image, the metadata and content hash that compaction must not change. */
    async describeImages(): Promise<string[]> {
      const names = (await readdir(disk.path)).filter((name) => !/^[.]|^lost/.test(name)).sort();
      return await Array.fromAsync(names, async (name) => {
        const { ino, mtimeNs, ctimeNs } = await stat(join(disk.path, name), { bigint: true });
        return [name, ino, mtimeNs, ctimeNs, hash('sha256', await readFile(join(disk.path, name)))].join(' ');
      });
    },
    /** Returns the number of bytes that the kernel has read from the loop device. */
    async countReadBytes(): Promise<number> {
      const fields = await disk.run('cat "/sys/dev/block/$(mountpoint -d "$0")/stat"');
      return Number(fields.trim().split(/\s+/)[2]) * 512;
    },
  };
}
