// Invariant: the digests always match the file's current content, and an unchanged file is scanned only once a week.
import { execSync } from 'node:child_process';
import { closeSync, existsSync, mkdtempSync, openSync, readdirSync, readFileSync, readlinkSync } from 'node:fs';
import { rmSync, statSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { basename, join } from 'node:path';
import { digestOf, digestRangesSync, isZero } from '@quarry/content';
import { createVerificationCache, createVirtualClock, systemClock, type FileRange } from '@quarry/runtime';
import { native } from '@quarry/runtime/linux';
import { afterAll, beforeAll, expect, onTestFinished, test } from 'vitest';
import { canMount, mountPrivately, XFS } from '../../../test/integration/support/private-mount.ts';
import { describeIf, describeWith } from '../../../test/setup/describe-with.ts';
import { noise } from '../../image/test/support/any-image.ts';
import { createBaseDigests } from '../src/prepare/base-digests.ts';
import { digestAt } from '../src/prepare/compare-disks.ts';
import { missingForCtime } from './support/nova-host.ts';

const CLUSTER = 65536;
const BYTES = 16 * CLUSTER;
const WEEK_MS = 7 * 24 * 3_600_000;
const { signal } = new AbortController();

/** Creates the test fixture, with a fake clock that makes the base file's ctime always appear `ageMs` old. */
function start({ ageMs = 2100, parent = tmpdir() } = {}) {
  const directory = mkdtempSync(join(parent, 'quarry-digests-'));
  onTestFinished(() => rmSync(directory, { recursive: true }));
  const path = join(directory, 'base');
  writeFileSync(path, noise(BYTES, 1).fill(0, 3 * CLUSTER, 5 * CLUSTER));
  writeFileSync(join(directory, 'other'), noise(BYTES, 2));
  const state = { nowMs: 0, readBytes: 0 };
  const timers = createVirtualClock();
  const wallMs = (): number => (statSync(path, { throwIfNoEntry: false })?.ctimeMs ?? 0) + ageMs;
  const clock = { ...timers, now: () => state.nowMs, wallMs };
  const verifications = createVerificationCache(clock);
  const digestRanges = async (ranges: readonly FileRange[]): Promise<Uint8Array> => {
    for (const { length } of ranges) state.readBytes += length;
    return digestRangesSync(ranges);
  };
  const baseDigests = createBaseDigests({ clock, verifications, compute: { digestRanges } }, directory);
  onTestFinished(() => baseDigests.close());
  /** Checks the digests against the file, and resolves to the number of bytes read to compute them. */
  const read = async (): Promise<number> => {
    const earlierBytes = state.readBytes;
    const { digests } = await baseDigests.read(path, { signal });
    const bytes = readFileSync(path);
    for (let at = 0; at < BYTES; at += CLUSTER) {
      const cluster = bytes.subarray(at, at + CLUSTER);
      const digest = digestAt(digests, at / CLUSTER);
      expect(digest && [...digest]).toEqual(isZero(cluster) ? undefined : [...digestOf(cluster)]);
    }
    return state.readBytes - earlierBytes;
  };
  return { directory, path, state, timers, verifications, baseDigests, read };
}

/**
 * Waits for the kernel's clock to tick, which it does at least every 10 ms. A real scan allows two seconds for this.
 */
async function awaitTick(): Promise<void> {
  await systemClock.sleep(25);
}

test.skipIf(!existsSync('/dev/shm'))('scans a base file on tmpfs every time', async () => {
  const { read } = start({ parent: '/dev/shm' });
  expect([await read(), await read()]).toEqual([BYTES, BYTES]);
});

describeIf(missingForCtime, 'base file digests on a disk file system', () => {
  test('rescans an unchanged base file only after a week or an I/O error', () => expectScans(start()));

  test.for([1900, -5000])('scans a base file every time if its ctime is only %i ms old', async (ageMs) => {
    const { read } = start({ ageMs });
    expect([await read(), await read()]).toEqual([BYTES, BYTES]);
  });

  test('shares one scan among concurrent reads of a base file', async () => {
    const { path, state, baseDigests } = start();
    await Promise.all([1, 2, 3].map(() => baseDigests.read(path, { signal })));
    expect(state.readBytes).toBe(BYTES);
  });

  test('reuses remembered digests for whole clusters, and reads any other range from the file', async () => {
    const { path, state, baseDigests, read } = start();
    await read();
    const fd = openSync(path, 'r');
    onTestFinished(() => closeSync(fd));
    const bytesFor = async (...positions: number[]): Promise<number> => {
      const ranges = positions.map((position) => ({ fd, position, length: CLUSTER }));
      const earlierBytes = state.readBytes;
      expect(await baseDigests.digestRanges(ranges)).toEqual(digestRangesSync(ranges));
      return state.readBytes - earlierBytes;
    };
    expect(await bytesFor(15 * CLUSTER, 0, 3 * CLUSTER, 5 * CLUSTER)).toBe(0);
    expect([await bytesFor(1), await bytesFor(BYTES)]).toEqual([CLUSTER, CLUSTER]);
    await awaitTick();
    writeFileSync(path, noise(BYTES, 3));
    expect(await bytesFor(0)).toBe(CLUSTER);
  });
});

async function expectScans({ state, verifications, read }: ReturnType<typeof start>): Promise<void> {
  expect([await read(), await read()]).toEqual([BYTES, 0]);
  state.nowMs = WEEK_MS - 1;
  verifications.noteError(Object.assign(new Error('full'), { code: 'ENOSPC' }));
  expect(await read()).toBe(0);
  state.nowMs = WEEK_MS;
  expect([await read(), await read()]).toEqual([BYTES, 0]);
  verifications.noteError(new Error('read failed', { cause: Object.assign(new Error('bad'), { code: 'EIO' }) }));
  expect([await read(), await read()]).toEqual([BYTES, 0]);
}

const OVERLAY = 'qemu-img create -f qcow2 -F raw -b base disk && qemu-io -c "write 0 4k" disk';
const HOLE = 'fallocate --punch-hole --offset 192K --length 128K base';
const INTO_HOLE = 'dd if=other of=base bs=4k count=1 seek=50 conv=notrunc';
/** Each case has a name, a command that changes the file, and an optional command to run before the first scan. */
const CHANGES: readonly (readonly [string, string, string?])[] = [
  ['an overlay is committed into the file', `${OVERLAY} && qemu-img commit disk`],
  [
    'a write that preserves the mtime',
    'touch -r base t && dd if=other of=base count=1 conv=notrunc && touch -r t base',
  ],
  ['a direct I/O write', 'qemu-io -f raw -n -i native -c "write 0 4k" base'],
  ['a write into a hole', INTO_HOLE, HOLE],
  ['a write into a preallocated hole', INTO_HOLE, `${HOLE} && fallocate --offset 192K --length 128K base`],
  ['a hole is punched', 'fallocate --punch-hole --length 4096 base'],
  ['a range is zeroed', 'fallocate --zero-range --length 4096 base'],
  ['the file is truncated and extended again', 'truncate -s 4096 base && truncate -r other base'],
  ['another file is copied over it', 'cp -p --reflink=auto other base'],
  ['the file is replaced by a rename', 'touch -r base other && mv other base'],
];

/** `touchedBytes` is how many bytes a scan is expected to reread after Nova touches the file. */
function testChanges(parent: () => string, touchedBytes: number, changes = CHANGES): void {
  const expectAfter = async (command: string, readBytes: number, before = 'true'): Promise<void> => {
    const { directory, read } = start({ parent: parent() });
    execSync(before, { cwd: directory });
    await read();
    await awaitTick();
    execSync(command, { cwd: directory, stdio: 'pipe' });
    expect([await read(), await read()]).toEqual([readBytes, 0]);
  };
  describeWith(['qemu-utils'], 'base file change detection', () => {
    test.for(changes)('returns the current digests of a base file after %s', ([, command, before]) =>
      expectAfter(command, BYTES, before),
    );
    test('does not rescan a base file after an overlay on it is written and rebased', () =>
      expectAfter(`${OVERLAY} && qemu-img rebase -F raw -b base disk`, 0));
    test(`rereads ${touchedBytes} bytes of a base file after Nova's touch and libvirt's chown`, () =>
      expectAfter('touch base && chown "$(id -u)" base', touchedBytes));
  });

  test('detects a write to a base file through a memory mapping created before the scan', async () => {
    const PROT_READ_WRITE = 3;
    const MAP_SHARED = 1;
    const { path, read } = start({ parent: parent() });
    const { koffi, libc } = native();
    const fd = openSync(path, 'r+');
    const map = libc.func('void *mmap(void *, size_t, int, int, int, long)');
    const address: unknown = map(null, BYTES, PROT_READ_WRITE, MAP_SHARED, fd, 0);
    closeSync(fd);
    onTestFinished(() => void libc.func('int munmap(void *, size_t)')(address, BYTES));
    const mapped = new Uint8Array(koffi.view(address, BYTES));
    mapped.fill(1, 0, 8);
    await read();
    await awaitTick();
    mapped.fill(2, 0, 8);
    expect(await read()).toBe(BYTES);
  });
}

describeIf(missingForCtime, 'base file digests without reflink clones', () => testChanges(tmpdir, BYTES));

describeIf((await canMount(XFS)) ? [] : ['root, a loop device and xfsprogs'], 'base file digests on XFS', () => {
  let root: string;
  let disk: Awaited<ReturnType<typeof mountPrivately>>;
  beforeAll(async () => {
    root = mkdtempSync(join(tmpdir(), 'quarry-xfs-'));
    disk = await mountPrivately(XFS, join(root, 'disk'));
  });
  afterAll(async () => {
    await disk.close();
    rmSync(root, { recursive: true });
  });

  testChanges(() => disk.path, 0, [
    ...CHANGES,
    ['one of its blocks is cloned over another', 'xfs_io -c "reflink base 0 8k 4k" base'],
  ]);

  test('rescans even a newly written base file only after a week or an I/O error', () =>
    expectScans(start({ parent: disk.path, ageMs: 0 })));

  test('throttles readAhead, reuses its scan for the next read, and rescans after half a week', async () => {
    const { path, state, baseDigests, read } = start({ parent: disk.path });
    let pacedBytes = 0;
    const pacedAt = async (nowMs: number): Promise<number> => {
      [state.nowMs, pacedBytes] = [nowMs, 0];
      await baseDigests.readAhead(path, { signal, pace: async (bytes) => void (pacedBytes += bytes) });
      return pacedBytes;
    };
    expect([await pacedAt(0), await pacedAt(WEEK_MS / 3), await pacedAt(WEEK_MS / 2)]).toEqual([BYTES, 0, BYTES]);
    state.nowMs = WEEK_MS;
    expect(await read()).toBe(0);
  });

  test('skips the scan of a downloaded base file only if the file was created during that download', async () => {
    const readAfterLearning = async (beganWallMs: number): Promise<number> => {
      const { path, baseDigests, read } = start({ parent: disk.path });
      await baseDigests.learn(path, { beganWallMs }, () => start().baseDigests.read(path, { signal }));
      return await read();
    };
    expect([await readAfterLearning(Date.now()), await readAfterLearning(Date.now() + 600_000)]).toEqual([0, BYTES]);
  });

  test('trusts a base file that was cloned from the cache only for as long as the cached chunks', async () => {
    const { path, state, verifications, baseDigests, read } = start({ parent: disk.path });
    const verification = verifications.ofOwnFile(statSync(path, { bigint: true }));
    state.nowMs = WEEK_MS - 1;
    await baseDigests.learn(path, { beganWallMs: 0, verification }, () => start().baseDigests.read(path, { signal }));
    expect(await read()).toBe(0);
    state.nowMs = WEEK_MS;
    expect([await read(), await read()]).toEqual([BYTES, 0]);
  });

  test('closes the clone of a base file that was deleted', async () => {
    const { directory, path, timers, read } = start({ parent: disk.path });
    await read();
    const countOpen = (): number =>
      readdirSync('/proc/self/fd').filter(
        (fd) => existsSync(`/proc/self/fd/${fd}`) && readlinkSync(`/proc/self/fd/${fd}`).includes(basename(directory)),
      ).length;
    await timers.advance(10_000);
    expect(countOpen()).toBe(2);
    rmSync(path);
    await timers.advance(10_000);
    await expect.poll(countOpen).toBe(0);
  });
});
