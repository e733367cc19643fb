import type { Prng } from './prng.ts';
import type { Ext4Image } from './ext4-image.ts';
import type { Guest } from './guest.ts';

/** One image in the family, defined by the guest's activity since its parent image (`from`). */
export interface Stage {
  readonly name: string;
  readonly from?: string;
  readonly isCompressedToo: boolean;
  runWorkload(guest: Guest, scale: number): Promise<void>;
  changeBlocks(disk: Ext4Image, prng: Prng, scale: number): Promise<void>;
}

const MiB = 1024 * 1024;
const day = 86_400;
/** Installation time of the base image, in seconds since the Unix epoch. */
export const createdAt = 1_750_000_000;

export const stages: readonly Stage[] = [
  {
    name: 'base',
    isCompressedToo: true,
    async runWorkload(guest, scale) {
      guest.at(createdAt);
      for (const path of ['/etc/ssh', '/var/lib', '/var/log/journal', '/tmp']) guest.mkdir(path);
      for (let i = 1; i <= 8; i += 1) await guest.install(`base-${i}`, 2.9 * MiB * scale);
      await guest.write('/var/log/installer.log', 'text', 0.5 * MiB * scale);
    },
    async changeBlocks() {},
  },
  {
    name: 'light',
    from: 'base',
    isCompressedToo: false,
    async runWorkload(guest) {
      guest.at(createdAt + day);
      await guest.boot(1);
      guest.use('base-1');
    },
    changeBlocks: (disk, prng, scale) => writeJournal(disk, prng, 12 * scale),
  },
  {
    name: 'app',
    from: 'base',
    isCompressedToo: true,
    async runWorkload(guest, scale) {
      guest.at(createdAt + 2 * day);
      await guest.boot(2);
      guest.use('base-1');
      for (let i = 1; i <= 3; i += 1) await guest.install(`app-${i}`, 1.4 * MiB * scale);
      await guest.write('/var/log/access.log', 'text', 1.3 * MiB * scale);
      await guest.createDatabase('/var/lib/db/main', Math.round(64 * scale));
    },
    changeBlocks: (disk, prng, scale) => writeJournal(disk, prng, 20 * scale),
  },
  {
    name: 'app2',
    from: 'app',
    isCompressedToo: false,
    async runWorkload(guest, scale) {
      guest.at(createdAt + 5 * day);
      await guest.write('/var/log/access.log.1.gz', 'packed', 0.25 * MiB * scale);
      await guest.write('/var/log/access.log', 'text', 0.3 * MiB * scale);
      for (let i = 1; i <= 4; i += 1) await guest.write(`/srv/uploads/${i}`, 'packed', 0.05 * MiB * scale);
      await guest.install('app-1', 1.4 * MiB * scale, 2);
      guest.use('app-2');
    },
    async changeBlocks(disk, prng, scale) {
      await writeJournal(disk, prng, 10 * scale);
      const updateRow = (page: Buffer): void => void page.writeUInt32LE(prng.next32(), 3584);
      await disk.change(pickBlocks(await disk.blocksOf('/var/lib/db/main'), 6 * scale, prng), updateRow);
    },
  },
];

/** Simulates writes to the circular ext4 journal (inode 8), skipping its first block, the journal superblock. */
async function writeJournal(disk: Ext4Image, prng: Prng, count: number): Promise<void> {
  const blocks = (await disk.blocksOf('<8>')).slice(1);
  await disk.change(pickBlocks(blocks, count, prng), (bytes) =>
    bytes.fill(1 + prng.below(255), 512, 1024 + prng.below(3072)),
  );
}

function pickBlocks(blocks: readonly number[], count: number, prng: Prng): number[] {
  if (blocks.length === 0) throw new Error('the file has no blocks to change');
  return Array.from({ length: Math.ceil(count) }, () => blocks[prng.below(blocks.length)] ?? 0);
}
