/** Formats that Nova's inspection or qemu-img recognises, with the place of their signature. */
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
/** A VMDK descriptor is text without a fixed beginning. It can name any file of the host. */
const VMDK_DESCRIPTOR = /^version=\d|createtype=/im;
/** Nova and qemu-img look for a descriptor in this many bytes at most. */
const PROBED_BYTES = 4096;

/** All signatures lie in this many bytes at the start of a file. */
export const SIGNATURE_BYTES = 36_864;

/** The formats whose signatures the start of a file has. A raw disk has none, and a hostile file can have several. */
export function findFormats(head: Buffer): readonly string[] {
  const text = head.toString('latin1', 0, SIGNATURE_BYTES);
  const formats = SIGNATURES.filter(([, offset, signature]) => text.startsWith(signature, offset)).map(
    ([name]) => name,
  );
  return [...new Set(VMDK_DESCRIPTOR.test(text.slice(0, PROBED_BYTES)) ? [...formats, 'vmdk'] : formats)];
}
