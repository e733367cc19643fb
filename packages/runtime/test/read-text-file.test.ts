import { execFileSync, spawn } from 'node:child_process';
import { closeSync, mkdtempDisposableSync, openSync, truncateSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { Readable } from 'node:stream';
import { afterAll, expect, test } from 'vitest';
import { MAX_TEXT_FILE_BYTES, readTextFile, readTextStream } from '../src/read-text-file.ts';

const directory = mkdtempDisposableSync(join(tmpdir(), 'quarry-text-'));
afterAll(() => directory.remove());
const TOO_LARGE = /exceeds the limit of 4.00 MiB/;

function save(content: string | Buffer): string {
  const path = join(directory.path, 'file');
  writeFileSync(path, content);
  return path;
}

test('drops a byte order mark, and keeps characters that span two reads', () => {
  const text = 'pä€\r\n'.repeat(50_000);
  expect(readTextFile(save(`\uFEFF${text}`))).toBe(text);
});

test.each([
  ['Windows-1252', Buffer.from('a\nb\npässword\n', 'latin1'), 3],
  ['UTF-16', Buffer.from('\uFEFFa\n', 'utf16le'), 1],
  ['UTF-16 without a byte order mark', Buffer.from('a\n', 'utf16le'), 1],
  ['a truncated character', Buffer.from('a\n€').subarray(0, -1), 2],
])('refuses %s, and names the line without quoting it', (_, bytes, line) => {
  expect(() => readTextFile(save(bytes))).toThrow(new Error(`line ${line} is not UTF-8 text. Save the file as UTF-8`));
});

test('replaces invalid bytes on request', () => {
  expect(readTextFile(save(Buffer.from('# ä', 'latin1')), { allowInvalidBytes: true })).toBe('# \uFFFD');
});

test('accepts a file at the limit, and refuses a longer one, a disk image and an endless device', () => {
  const path = save('a'.repeat(MAX_TEXT_FILE_BYTES));
  expect(readTextFile(path)).toHaveLength(MAX_TEXT_FILE_BYTES);
  for (const length of [MAX_TEXT_FILE_BYTES + 1, 2 ** 36]) {
    truncateSync(path, length);
    expect(() => readTextFile(path)).toThrow(TOO_LARGE);
  }
  expect(() => readTextFile('/dev/zero', { allowPipe: true })).toThrow(TOO_LARGE);
});

test('reads a pipe only on request, and does not take a drained one for an empty file', () => {
  const path = join(directory.path, 'pipe');
  execFileSync('mkfifo', [path]);
  const writer = openSync(path, 'r+');
  expect(() => readTextFile(path)).toThrow('pipe or device');
  spawn('sh', ['-c', 'echo one; sleep 0.1; echo two'], { stdio: ['ignore', writer, 'ignore'] });
  closeSync(writer);
  expect(readTextFile(path, { allowPipe: true })).toBe('one\ntwo\n');
  expect(() => readTextFile(path, { allowPipe: true })).toThrow('has already been read');
});

test('treats /dev/null as an empty file, and refuses a directory', () => {
  expect(readTextFile('/dev/null')).toBe('');
  expect(() => readTextFile(directory.path)).toThrow('is a directory');
});

test('applies the same rules to a stream', async () => {
  const read = (...blocks: Buffer[]): Promise<string> => readTextStream(Readable.from(blocks));
  expect(await read(Buffer.from('\uFEFFto'), Buffer.from('ken'))).toBe('token');
  await expect(read(Buffer.from('ä', 'latin1'))).rejects.toThrow('not UTF-8');
  await expect(read(Buffer.alloc(MAX_TEXT_FILE_BYTES), Buffer.alloc(1))).rejects.toThrow(TOO_LARGE);
});
