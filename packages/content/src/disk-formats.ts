/** Disk formats that Nova's format inspector or qemu-img recognizes, with the offset of each signature. */
const SIGNATURES: readonly (readonly [format: string, offset: number, text: string])[] = [
  ['qcow2', 0, 'QFI\xfb'],
  ['qed', 0, 'QED\0'],
  ['vmdk', 0, 'KDMV'],
  ['vmdk', 0, 'COWD'],
  ['vhd', 0, 'conectix'],
  ['vhdx', 0, 'vhdxfile'],
  ['luks', 0, 'LUKS\xba\xbe'],
  ['bochs', 0, 'Bochs Virtual HD Image'],
  ['cloop', 0, '#!/bin/sh\n#V2.0 Format'],
  ['parallels', 0, 'WithoutFreeSpace'],
  ['parallels', 0, 'WithouFreSpacExt'],
  ['vdi', 64, '\x7f\x10\xda\xbe'],
  ['iso', 32_769, 'CD001'],
  ['iso', 32_769, 'NSR0'],
];
/** A VMDK descriptor is a text file with no fixed header. It can refer to any file on the host. */
const VMDK_DESCRIPTOR = /^version=\d|createtype=/im;
/** Nova and qemu-img search at most this many bytes for a VMDK descriptor. */
const PROBED_BYTES = 4096;

/** All format signatures lie within this many bytes from the start of a file. */
export const SIGNATURE_BYTES = 36_864;

/**
 * Returns the formats whose signatures appear in `head`. A raw disk matches none, and a malicious file can match
 * several.
 */
export function findFormats(head: Buffer): readonly string[] {
  const text = head.toString('latin1', 0, SIGNATURE_BYTES);
  const formats = SIGNATURES.filter(([, offset, signature]) => text.startsWith(signature, offset)).map(
    ([name]) => name,
  );
  return [...new Set(VMDK_DESCRIPTOR.test(text.slice(0, PROBED_BYTES)) ? [...formats, 'vmdk'] : formats)];
}
