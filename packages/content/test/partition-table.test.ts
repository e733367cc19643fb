import { expect, test } from 'vitest';
import { hasNonstandardPartitionTable } from '../src/index.ts';

const FIRST_ENTRY = 446;
const ENTRY_BYTES = 16;
/** Boot flag, first sector as CHS, type, last sector as CHS, first sector as LBA. See the UEFI specification, 5.2. */
const LINUX = '80 202100 83 feffff 00080000';
const PROTECTIVE = '00 000200 ee ffffff 01000000';
const UNUSED = '00';

function diskWith(entries: readonly string[]): Buffer {
  const head = Buffer.alloc(65_536);
  for (const [i, entry] of entries.entries())
    head.write(entry.replaceAll(' ', ''), FIRST_ENTRY + i * ENTRY_BYTES, 'hex');
  head.write('55aa', 510, 'hex');
  return head;
}

test.for([
  ['one partition', [LINUX]],
  ['only a second partition', [UNUSED, LINUX]],
  ['a GPT', [PROTECTIVE]],
] as const)('classifies a disk with %s as standard', ([, entries]) => {
  expect(hasNonstandardPartitionTable(diskWith(entries))).toBe(false);
});

test.for([
  ['an empty partition table', []],
  ['an unknown boot flag', [LINUX.replace('80', '01')]],
  ['a GPT protective entry alongside another partition', [PROTECTIVE, LINUX]],
  ['a GPT protective entry in the second position', [UNUSED, PROTECTIVE]],
  ['a GPT protective entry with a nonstandard CHS start', [PROTECTIVE.replace('000200', '000100')]],
  ['a GPT protective entry with a nonstandard LBA start', [PROTECTIVE.replace('01000000', '02000000')]],
] as const)('classifies a disk with %s as nonstandard', ([, entries]) => {
  expect(hasNonstandardPartitionTable(diskWith(entries))).toBe(true);
});
