import { randomBytes } from 'node:crypto';
import { closeSync, existsSync, mkdtempDisposableSync, openSync, readFileSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { expect, onTestFinished, test } from 'vitest';
import { describeIf } from '../../../test/setup/describe-with.ts';
import { openDeviceReader } from '../src/linux/device-reader.ts';

const COUNTERS = '/proc/thread-self/io';
const bytes = randomBytes(2 ** 18);

/** Returns how many bytes this thread has read from devices, or has queued for them, during `work`. */
function countDeviceBytes(counter: 'read_bytes' | 'write_bytes', work: () => void): number {
  const read = (): number => Number(new RegExp(`^${counter}: (\\d+)`, 'm').exec(readFileSync(COUNTERS, 'utf8'))?.[1]);
  const before = read();
  work();
  return read() - before;
}

function isOnDevice(parent: string): boolean {
  if (!existsSync(COUNTERS) || !existsSync(parent)) return false;
  using directory = mkdtempDisposableSync(join(parent, 'quarry-device-'));
  return countDeviceBytes('write_bytes', () => writeFileSync(join(directory.path, 'file'), bytes)) > 0;
}

const parent = [tmpdir(), '/var/tmp'].find(isOnDevice);

describeIf(parent ? [] : ['a temporary directory on a disk'], 'the device reader', () => {
  test('reads from the device every time, although the page cache has the data', () => {
    using directory = mkdtempDisposableSync(join(parent ?? '', 'quarry-device-'));
    const path = join(directory.path, 'file');
    writeFileSync(path, bytes);
    const fd = openSync(path, 'r');
    onTestFinished(() => closeSync(fd));
    using reader = openDeviceReader(fd);
    for (const position of [0, 0, 1234]) {
      readFileSync(path); // fills the page cache
      const length = bytes.length - position;
      const read = (): void => expect(bytes.subarray(position).equals(reader.read(position, length))).toBe(true);
      expect(countDeviceBytes('read_bytes', read)).toBeGreaterThanOrEqual(length);
    }
  });
});
