import { execFile } from 'node:child_process';
import { open } from 'node:fs/promises';
import { promisify } from 'node:util';
import type { Waiting } from '@quarry/runtime';
import { refused } from './placer.ts';

const HEAD_BYTES = 36_864;
/** qemu-img guesses the format from this many bytes at most. */
const PROBED_BYTES = 2048;
const PROBE_MS = 30_000;

/** Formats that Nova's inspection or qemu-img recognises, with the place of their signature. */
const SIGNATURES: readonly (readonly [format: string, offset: number, text: string])[] = [
  ['qcow2', 0, 'QFI\xfb'],
  ['qed', 0, 'QED\0'],
  ['vmdk', 0, 'KDMV'],
  ['vmdk', 0, 'COWD'],
  ['vhd', 0, 'conectix'],
  ['vhdx', 0, 'vhdxfile'],
  ['luks', 0, 'LUKS\xba\xbe'],
  ['vdi', 64, '\x7f\x10\xda\xbe'],
  ['iso', 32_769, 'CD001'],
  ['iso', 32_769, 'NSR0'],
];
/** A VMDK descriptor is text without a fixed beginning. It can name any file of the host. */
const VMDK_DESCRIPTOR = /^version=\d|createtype=/im;

/**
 * Accepts a guest's disk only if qemu-img takes it for raw. A guest can write the header of another format to its first
 * sectors, and Nova would then read the file in that format. Known signatures are refused first, so that qemu-img never
 * opens a file that names other files (CVE-2022-47951, CVE-2024-32498).
 * @throws PlacerError PLACER_REFUSED; the error of qemu-img
 */
export async function checkRaw(path: string, { signal }: Waiting): Promise<void> {
  const format = (await findSignature(path)) ?? (await probe(path, { signal }));
  if (format !== 'raw') throw refused(`its disk looks like an image of the format ${format}`);
}

async function findSignature(path: string): Promise<string | undefined> {
  await using file = await open(path, 'r');
  const { buffer } = await file.read(Buffer.alloc(HEAD_BYTES), 0, HEAD_BYTES, 0);
  const head = buffer.toString('latin1');
  if (VMDK_DESCRIPTOR.test(head.slice(0, PROBED_BYTES))) return 'vmdk';
  return SIGNATURES.find(([, offset, text]) => head.startsWith(text, offset))?.[0];
}

async function probe(path: string, { signal }: Waiting): Promise<string> {
  const words = ['info', '--force-share', '--output=json', path];
  const { stdout } = await promisify(execFile)('qemu-img', words, { signal, timeout: PROBE_MS });
  return (JSON.parse(stdout) as { readonly format: string }).format;
}
