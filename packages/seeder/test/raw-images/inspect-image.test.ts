// test/integration/raw-image-oracle.test.ts compares these verdicts with Nova's, on images that qemu-img creates.
import { expect, test } from 'vitest';
import { inspectConverted, inspectImage } from '../../src/raw-images/inspect-image.ts';
import { writeQcow2 } from './write-qcow2.ts';

const qcow2 = (): Buffer => writeQcow2({ virtualBytes: 2 ** 20, clusters: new Map() });

function vmdkWith(...lines: readonly string[]): Buffer {
  const head = Buffer.alloc(2 ** 16);
  head.write('KDMV');
  const headerFields = { version: [4, 1], sectors: [12, 2048], descriptorAt: [28, 1], descriptorSectors: [36, 20] };
  for (const [at = 0, value = 0] of Object.values(headerFields)) head.writeUInt32LE(value, at);
  head.write(lines.join('\n'), 512);
  return head;
}

const SPARSE = 'createType="monolithicSparse"';
const EXTENT = 'RW 2048 SPARSE "disk.vmdk"';

test('accepts self-contained qcow2 and VMDK images', () => {
  expect(inspectImage(qcow2(), 'qcow2')).toBe('qcow2');
  expect(inspectImage(vmdkWith(SPARSE, EXTENT), 'vmdk')).toBe('vmdk');
});

test.for([
  { reason: 'has a backing file', at: 15, value: 104 },
  { reason: 'is encrypted', at: 35, value: 1 },
  { reason: 'has an external data file', at: 79, value: 0b100 },
  { reason: 'uses qcow2 features that Nova does not recognize', at: 79, value: 0b10000 },
])('rejects a qcow2 image that $reason', ({ reason, at, value }) => {
  expect(() => inspectImage(qcow2().fill(value, at, at + 1), 'qcow2')).toThrow(reason);
});

test.for([
  { what: 'a parent file', lines: [SPARSE, 'parentFileNameHint="other.vmdk"', EXTENT], reason: 'has a parent file' },
  { what: 'a flat extent', lines: ['createType="monolithicFlat"', EXTENT], reason: 'the VMDK type is neither' },
  { what: 'a path', lines: [SPARSE, 'RW 2048 SPARSE "/etc/shadow"'], reason: 'the VMDK descriptor is invalid' },
])('rejects a VMDK image that refers to $what', ({ lines, reason }) => {
  expect(() => inspectImage(vmdkWith(...lines), 'vmdk')).toThrow(reason);
});

test('rejects a converted disk that is itself an image', () => {
  expect(() => inspectConverted(Buffer.alloc(2 ** 16, 'a disk '))).not.toThrow();
  expect(() => inspectConverted(qcow2())).toThrow('looks like an image in qcow2 format');
});
