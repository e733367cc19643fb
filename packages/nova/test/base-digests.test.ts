// The promise: digests are those of the bytes that the file has now, and an unchanged file is read once an hour.
import { execSync } from 'node:child_process';
import { closeSync, existsSync, mkdtempSync, openSync, readFileSync, rmSync, statSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { digestOf, digestRangesSync, isZero } from '@quarry/content';
import { systemClock, type FileRange } from '@quarry/runtime';
import { native } from '@quarry/runtime/linux';
import { expect, onTestFinished, test } from 'vitest';
import { describeIf, describeWith } from '../../../test/setup/describe-with.ts';
import { noise } from '../../image/test/support/any-image.ts';
import { createBaseDigests } from '../src/prepare/base-digests.ts';
import { digestAt } from '../src/prepare/compare-disks.ts';
import { missingForCtime } from './support/nova-host.ts';

const CLUSTER = 65536;
const BYTES = 16 * CLUSTER;
const HOUR_MS = 3_600_000;
const { signal } = new AbortController();

/** The clock gives the base file the age `ageMs` whenever a pass begins. */
function start({ ageMs = 2100, parent = tmpdir() } = {}) {
  const directory = mkdtempSync(join(parent, 'quarry-digests-'));
  onTestFinished(() => rmSync(directory, { recursive: true }));
  const path = join(directory, 'base');
  writeFileSync(path, noise(BYTES, 1).fill(0, 3 * CLUSTER, 5 * CLUSTER));
  writeFileSync(join(directory, 'other'), noise(BYTES, 2));
  const state = { nowMs: 0, readBytes: 0 };
  const clock = { ...systemClock, now: () => state.nowMs, wallMs: () => statSync(path).ctimeMs + ageMs };
  const digestRanges = async (ranges: readonly FileRange[]): Promise<Uint8Array> => {
    for (const { length } of ranges) state.readBytes += length;
    return digestRangesSync(ranges);
  };
  const baseDigests = createBaseDigests({ clock, compute: { digestRanges } });
  /** Checks the digests, and resolves to the bytes that were read for them. */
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
  return { directory, path, state, baseDigests, read };
}

/** A real pass waits two seconds for this. The kernel's clock ticks at least every 10 ms. */
async function awaitTick(): Promise<void> {
  await systemClock.sleep(25);
}

test.skipIf(!existsSync('/dev/shm'))('a file on tmpfs is read each time', async () => {
  const { read } = start({ parent: '/dev/shm' });
  expect([await read(), await read()]).toEqual([BYTES, BYTES]);
});

describeIf(missingForCtime, 'on a disk', () => {
  test('an unchanged file is read once an hour', async () => {
    const { state, read } = start();
    expect([await read(), await read()]).toEqual([BYTES, 0]);
    state.nowMs = HOUR_MS - 1;
    expect(await read()).toBe(0);
    state.nowMs = HOUR_MS;
    expect([await read(), await read()]).toEqual([BYTES, 0]);
  });

  test.for([1900, -5000])('a file with the age %i ms is read each time', async (ageMs) => {
    const { read } = start({ ageMs });
    expect([await read(), await read()]).toEqual([BYTES, BYTES]);
  });

  test('calls that overlap share one pass', async () => {
    const { path, state, baseDigests } = start();
    await Promise.all([1, 2, 3].map(() => baseDigests.read(path, { signal })));
    expect(state.readBytes).toBe(BYTES);
  });

  test('whole clusters of a known file are not read again, and other ranges are', async () => {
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

  test('a write through an older mapping is noticed', async () => {
    const PROT_READ_WRITE = 3;
    const MAP_SHARED = 1;
    const { path, read } = start();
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

  describeWith(['qemu-utils'], 'a base file', () => {
    const overlay = 'qemu-img create -f qcow2 -F raw -b base disk && qemu-io -c "write 0 4k" disk';
    test.for([
      ['a commit of an overlay', BYTES, `${overlay} && qemu-img commit disk`],
      [
        'a write that keeps the mtime',
        BYTES,
        'touch -r base t && dd if=other of=base count=1 conv=notrunc && touch -r t base',
      ],
      ['a direct write', BYTES, 'qemu-io -f raw -n -c "write 0 4k" base'],
      ['a punched hole', BYTES, 'fallocate --punch-hole --length 4096 base'],
      ['a cut and an extension', BYTES, 'truncate -s 0 base && truncate -r other base'],
      ['a copy over it', BYTES, 'cp -p --reflink=auto other base'],
      ['its replacement', BYTES, 'touch -r base other && mv other base'],
      ['a touch', BYTES, 'touch base'],
      ['the write and rebase of an overlay', 0, `${overlay} && qemu-img rebase -F raw -b base disk`],
    ] as const)('has the right digests after %s', async ([, readBytes, command]) => {
      const { directory, read } = start();
      await read();
      await awaitTick();
      execSync(command, { cwd: directory, stdio: 'pipe' });
      expect(await read()).toBe(readBytes);
    });
  });
});
