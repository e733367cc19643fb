// Tests `quarry compact` on real file systems. It must free space, and must never change an image, even after a
// failure.
import { spawn } from 'node:child_process';
import { hash, randomBytes } from 'node:crypto';
import { once } from 'node:events';
import { chmod, chown, mkdtemp, open, readdir, readFile, rm, stat, symlink, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join, resolve } from 'node:path';
import { text } from 'node:stream/consumers';
import { daemonScript, nodeCommand, until } from '@quarry/rig';
import { startGlance } from '@quarry/rig/openstack';
import { expect, onTestFinished, test } from 'vitest';
import type { CompactReport } from '../../packages/dedup/src/compact/compact-directory.ts';
import { describeWithGlance } from '../glance/describe-with-glance.ts';
import { describeIf, hasLandlock, isInstalled } from '../setup/describe-with.ts';
import { canMount, mountPrivately, POWER_FAILURE, onLoopDevice, REMOUNT, XFS } from './support/private-mount.ts';

const MIB = 2 ** 20;
/** A user ID without a user name, as on an NFS server. */
const OWNER = 42_415;
const asUser = (id: number): string[] => ['setpriv', `--reuid=${id}`, `--regid=${OWNER}`, '--clear-groups'];

const checkout = resolve(import.meta.dirname, '../..');
const base = randomBytes(16 * MIB);
const BASE_BYTES = base.length;

/** Returns the base image with 1 MiB of new clusters inserted, which shifts the later clusters as in a qcow2 file. */
function makeSnapshot(number: number): Buffer {
  const at = ((1 + number) * 7 * MIB) / 16;
  return Buffer.concat([base.subarray(0, at), randomBytes(MIB), base.subarray(at), randomBytes(512)]);
}

/** Mounts a file system for the images, on which `quarry compact` runs as an operator would run it. */
async function createStore(mount = XFS) {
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

type Site = Awaited<ReturnType<typeof createStore>>;

async function siteWith(snapshots: number, mount = XFS): Promise<Site> {
  const site = await createStore(mount);
  for (let number = 0; number < snapshots; number += 1) await site.add(`snapshot-${number}`, makeSnapshot(number));
  await site.run(REMOUNT);
  return site;
}

/** Starts a rate-limited run and suspends the process once it has freed some space. SIGCONT resumes it. */
async function pauseInTheMiddle(site: Site) {
  const before = await site.freeBytes();
  const run = site.start(['--json', '--rate', '16MiB/s']);
  await until(async () => (await site.freeBytes()) > before + MIB);
  run.child.kill('SIGSTOP');
  return run;
}

const inMib = (bytes: number): number => Math.round(bytes / MIB);
const BTRFS = onLoopDevice('mkfs.btrfs');
/** RHEL's kernels, for example, have no btrfs. */
const hasBtrfs = await canMount(BTRFS);
const canRun = isInstalled('xfsprogs') && hasLandlock() && (await canMount(XFS));

describeIf(canRun ? [] : ['root, Landlock and xfsprogs'], 'quarry compact', () => {
  test('frees the space that the dry run predicted, including the zeros in a raw file, without changing any image', async () => {
    const site = await siteWith(3);
    await site.add('raw', Buffer.concat([Buffer.alloc(10 * MIB), makeSnapshot(3)]));
    await site.run(REMOUNT);
    const images = await site.describeImages();
    const before = await site.freeBytes();
    const wanted = 3 * BASE_BYTES + 10 * MIB;
    expect(await site.compact(['--dry-run'])).toMatchObject({ duplicateBytes: wanted, freedBytes: 0 });
    expect([await site.freeBytes(), (await readdir(site.path)).length]).toEqual([before, 4]);

    const report = await site.compact([], asUser(OWNER));
    await site.run(REMOUNT);
    expect([report.freedBytes, (await site.freeBytes()) - before].map(inMib)).toEqual([wanted, wanted].map(inMib));
    expect(report.restoreBytes).toBe(4 * makeSnapshot(0).length + 10 * MIB);
    expect(await site.describeImages()).toEqual(images);

    await writeFile(join(site.path, '.quarry-index'), 'damaged');
    expect(await site.compact()).toMatchObject({ compactedFiles: 4, duplicateBytes: 0, freedBytes: 0 });
  });

  test('skips compacted images and reads less than 3x the size of a new one, even after the first image is deleted', async () => {
    const site = await siteWith(4);
    await site.compact();
    const runCold = async () => {
      await site.run(REMOUNT);
      const before = await site.countReadBytes();
      return { ...(await site.compact()), diskBytes: (await site.countReadBytes()) - before };
    };
    expect((await runCold()).diskBytes).toBeLessThan(MIB);
    await rm(join(site.path, 'snapshot-0'));
    await site.add('new', makeSnapshot(9));
    const { diskBytes, duplicateBytes } = await runCold();
    expect(duplicateBytes).toBe(BASE_BYTES);
    expect(diskBytes / makeSnapshot(9).length).toBeCloseTo(2, 0);
  });

  test('deduplicates nearly all of a snapshot whose image was derived from another image by scattered changes', async () => {
    const site = await createStore();
    const image = randomBytes(48 * MIB);
    await site.add('base', image);
    for (let at = 0; at < image.length; at += MIB / 4) randomBytes(8).copy(image, at);
    await site.add('golden', image);
    await site.compact();
    await site.add('snapshot', image);
    const { duplicateBytes, readBytes } = await site.compact();
    expect(duplicateBytes).toBeGreaterThan(0.95 * image.length);
    expect(readBytes).toBeLessThan(3 * image.length);
  });

  test('merges two groups of files that already share blocks within each group', async () => {
    const site = await siteWith(2);
    await site.run('cd "$0" && for name in *; do cp -p --reflink=always $name clone-$name; done');
    expect((await site.compact()).duplicateBytes).toBe(BASE_BYTES);
  });

  test('skips a file that is open for writing until the next run, and reports a file owned by another user', async () => {
    const site = await siteWith(4);
    await chown(join(site.path, 'snapshot-3'), 0, 0);
    await using upload = await open(join(site.path, 'snapshot-2'), 'a');
    const { code, out } = await site.start().ended;
    await upload.close();
    expect(code).toBe(7);
    expect(out).toMatch(
      /2 compacted in this run.*Skipped +1 file that.*snapshot-3: it belongs to user 0.*Freed +16\.0 MiB/s,
    );
    await chown(join(site.path, 'snapshot-3'), OWNER, OWNER);
    expect(await site.compact()).toMatchObject({ compactedFiles: 2, duplicateBytes: 2 * BASE_BYTES });
  });

  test('holds an exclusive lock, runs sandboxed as the owner of the images, and can be resumed after Ctrl-C', async () => {
    const site = await siteWith(8);
    const { child, ended } = await pauseInTheMiddle(site);
    const statuses = await site.run(`grep -ls '^PPid:.${child.pid}$' /proc/[0-9]*/status | xargs cat`);
    expect(statuses).toMatch(new RegExp(`Uid:(\t${OWNER}){4}.*CapPrm:\t0+\n.*Seccomp:\t2`, 's'));
    expect(await readFile(`/proc/${child.pid}/status`, 'utf8')).toContain(`Uid:\t${OWNER}`);
    expect(await site.start().ended).toMatchObject({ code: 6, err: expect.stringContaining('COMPACT_LOCKED') });
    for (const signal of ['SIGINT', 'SIGCONT'] as const) child.kill(signal);
    const { code, out } = await ended;
    const first = JSON.parse(out) as CompactReport;
    const second = await site.compact();
    expect([code, second.earlierFiles]).toEqual([130, first.compactedFiles]);
    expect(first.duplicateBytes + second.duplicateBytes).toBe(7 * BASE_BYTES);
  });

  test.for([
    { reason: 'on ext4', mount: onLoopDevice('mkfs.ext4') },
    ...(hasBtrfs ? [{ reason: 'on btrfs', mount: BTRFS }] : []),
    { reason: 'without reflink support', mount: onLoopDevice('mkfs.xfs -m reflink=0') },
    { reason: 'mounted read-only', change: 'mount -o remount,ro "$0"' },
    { reason: 'permission to write the index', change: 'chown root "$0"' },
    { reason: `belong to user ${OWNER}`, user: asUser(OWNER + 1) },
    { reason: 'not have permission to read it', change: 'chmod 700 "$0"', user: asUser(OWNER + 1) },
  ])(
    'rejects an unusable directory without changing it: $reason',
    async ({ reason, mount = XFS, change = 'true', user }) => {
      const site = await siteWith(2, mount);
      await site.run(change);
      const describe = async () => [await site.freeBytes(), await readdir(site.path)];
      const before = await describe();
      expect(await site.start([], user).ended).toMatchObject({
        code: 7,
        out: '',
        err: expect.stringContaining(reason),
      });
      expect(await describe()).toEqual(before);
    },
  );

  describeWithGlance('the file store of a real Glance', () => {
    test('finishes compacting without damaging any image despite a full disk, SIGKILL, a power failure and a deletion', async () => {
      const site = await createStore(onLoopDevice('mkfs.xfs -m reflink=1', '500M'));
      const empty = await site.freeBytes();
      const glance = await startGlance({ dir: join(site.root, 'glance') });
      onTestFinished(() => glance.stop());
      await rm(glance.imagesDir, { recursive: true });
      await symlink(site.path, glance.imagesDir);
      const [first, ...others] = await Array.fromAsync({ length: 12 }, (_, number) =>
        glance.createImage({ name: `${number}-shelved`, diskFormat: 'raw', bytes: makeSnapshot(number) }),
      );
      await site.run(`chown -R ${OWNER} "$0" && ${REMOUNT}`);
      const images = await site.describeImages();

      await site.run('dd if=/dev/zero of="$0/.filler" bs=4k; sync -f "$0"');
      expect(await site.start().ended).toMatchObject({ code: 7, err: expect.stringContaining('COMPACT_DISK_FULL') });
      await site.run(`rm "$0/.filler" && ${REMOUNT}`);

      const killed = await pauseInTheMiddle(site);
      killed.child.kill('SIGKILL');
      await killed.ended;
      const interrupted = await pauseInTheMiddle(site);
      await site.run(POWER_FAILURE);
      interrupted.child.kill('SIGCONT');
      expect((await interrupted.ended).code).toBe(7);
      await site.run(`${REMOUNT} && umount "$0" && xfs_repair -n "$0.img" && mount -o loop "$0.img" "$0"`);
      expect(await site.describeImages()).toEqual(images);

      const last = await pauseInTheMiddle(site);
      await glance.delete(first?.id ?? '');
      last.child.kill('SIGCONT');
      expect(await last.ended).toMatchObject({ code: 0, err: '' });
      await site.run(REMOUNT);
      // The deleted image may be the only source of shared blocks for the file being compacted. That file then keeps
      // its own copy of the rest of the base image, so allow for two copies.
      expect(empty - (await site.freeBytes())).toBeLessThan(2 * BASE_BYTES + 12 * MIB);
      for (const { id, os_hash_value } of others) {
        const response = await fetch(`${glance.url}/v2/images/${id}/file`);
        expect(hash('sha512', await response.bytes())).toBe(os_hash_value);
      }
    });
  });
});
