import { execFile } from 'node:child_process';
import { open } from 'node:fs/promises';
import { promisify } from 'node:util';
import { createSemaphore, type AbortOptions } from '@quarry/runtime';
import { findFormats, hasNonstandardPartitionTable, SIGNATURE_BYTES } from '@quarry/content';
import { refused } from './disk-writer.ts';

const PROBE_MS = 30_000;
/**
 * The number of bytes that Nova's format inspection reads (up to the end of the VHDX region table). That read blocks
 * Nova's only thread.
 */
const INSPECTED_BYTES = 256 * 1024;
/** Limits memory use, because each probe runs a process. */
const probes = createSemaphore(4);

/**
 * Accepts a guest's disk only if qemu-img detects it as raw. A guest can write another format's header to its first
 * sectors, and Nova would then interpret the file in that format. Known format signatures are rejected before qemu-img
 * runs, so that it never opens a file that refers to other files (CVE-2022-47951, CVE-2024-32498).
 * @throws WriterError WRITER_REFUSED; the error from qemu-img
 */
export async function checkRaw(path: string, { signal }: AbortOptions): Promise<void> {
  const format = findFormats(await readHead(path))[0] ?? (await probes.run(() => probe(path, { signal }), { signal }));
  if (format !== 'raw') throw refused(`the disk's content is detected as format ${format} instead of raw`);
}

/** Reads the start of a file in a child process, which can be killed if the file system hangs. */
export async function checkReadable(path: string, { signal }: AbortOptions): Promise<void> {
  await promisify(execFile)('head', ['-c', `${INSPECTED_BYTES}`, path], { signal, killSignal: 'SIGKILL' });
}

export async function isNonstandardDisk(path: string): Promise<boolean> {
  return hasNonstandardPartitionTable(await readHead(path));
}

async function readHead(path: string): Promise<Buffer> {
  await using file = await open(path, 'r');
  const { buffer } = await file.read(Buffer.alloc(SIGNATURE_BYTES), 0, SIGNATURE_BYTES, 0);
  return buffer;
}

async function probe(path: string, { signal }: AbortOptions): Promise<string> {
  const args = ['info', '--force-share', '--output=json', path];
  const { stdout } = await promisify(execFile)('qemu-img', args, { signal, timeout: PROBE_MS });
  return (JSON.parse(stdout) as { readonly format: string }).format;
}
