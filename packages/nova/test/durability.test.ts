// Checks what a power failure would leave of the disk writer's files at the moment when Nova continues.
import { fstatSync, readdirSync, readFileSync, readlinkSync, statSync } from 'node:fs';
import { open, type FileHandle } from 'node:fs/promises';
import { basename, dirname } from 'node:path';
import { afterEach, beforeEach, expect, test, vi } from 'vitest';
import { describeWith } from '../../../test/setup/describe-with.ts';
import { openDiskWriter, type WriterProcess } from '../src/writer/open-disk-writer.ts';
import { createNovaHost, placementOf, snapshot, writerDeps, type NovaHost } from './support/nova-host.ts';

/** One completed sync, with the path and the contents from its start. A directory contains `NAME INODE` entries. */
interface Synced {
  readonly inode: number;
  readonly path: string;
  readonly contents: Buffer | readonly string[];
}

const raw = Buffer.alloc(3 * 65_536, 'the disk of an instance ');
const entryOf = (path: string): string => `${basename(path)} ${statSync(path, { throwIfNoEntry: false })?.ino}`;

/** Records every sync of a `FileHandle` in this process until the result is disposed. */
async function recordSyncs(synced: Synced[]): Promise<Disposable> {
  await using sample = await open(import.meta.filename);
  const prototype = Object.getPrototypeOf(sample) as FileHandle;
  const spies = new DisposableStack();
  for (const name of ['sync', 'datasync'] as const) {
    const original = prototype[name];
    spies.use(vi.spyOn(prototype, name)).mockImplementation(async function (this: FileHandle) {
      const link = `/proc/self/fd/${this.fd}`;
      const stats = fstatSync(this.fd);
      const path = readlinkSync(link);
      const contents = stats.isFile() ? readFileSync(link) : readdirSync(link).map((one) => entryOf(`${link}/${one}`));
      await original.call(this);
      synced.push({ inode: stats.ino, path, contents });
    });
  }
  return spies;
}

describeWith(['qemu-utils', 'python3'], 'a placed download', () => {
  let host: NovaHost;
  let writer: WriterProcess;
  let synced: Synced[];
  let part: string;
  const syncsOf = (path: string): Synced[] => synced.filter(({ inode }) => inode === statSync(path).ino);

  beforeEach(async () => {
    host = await createNovaHost();
    writer = openDiskWriter(host.nova, writerDeps);
    part = `${host.base(snapshot)}.part`;
    synced = [];
    await Promise.all([host.spawn(), host.lock(snapshot)]);
    using _recording = await recordSyncs(synced);
    await writer.place(await placementOf(host.nova, raw), { onBuilt: () => void host.download() });
  });
  afterEach(async () => {
    await writer.close();
    await host.remove();
  });

  test("has synced all data of the base file and the disk before they get Nova's names", () => {
    for (const path of [part, host.disk]) {
      const last = syncsOf(path).findLast((sync) => basename(sync.path) !== basename(path));
      expect(last?.contents instanceof Buffer && last.contents.equals(readFileSync(path)), path).toBe(true);
    }
  });

  test("has synced the directory entries of the base file, the disk and the instance's directory", () => {
    for (const path of [part, host.disk, dirname(host.disk)])
      expect(syncsOf(dirname(path)).at(-1)?.contents ?? [], path).toContain(entryOf(path));
  });
});
