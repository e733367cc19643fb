// Tests what becomes of a snapshot's link to its lazy file when the unshelve fails, without any daemon.
import { truncateSync } from 'node:fs';
import { lstat, mkdir, readdir, rename, rm, utimes, writeFile } from 'node:fs/promises';
import { dirname, join } from 'node:path';
import { createVirtualClock } from '@quarry/runtime';
import { afterEach, beforeEach, expect, test } from 'vitest';
import { describeWith } from '../../../test/setup/describe-with.ts';
import { openDiskWriter, type WriterProcess } from '../src/writer/open-disk-writer.ts';
import { baseImage, createNovaHost, placementOf, snapshot, writerDeps, type NovaHost } from './support/nova-host.ts';

const lazyName = 'ab'.repeat(32);

describeWith(['qemu-utils', 'python3'], "an unshelved snapshot's link", () => {
  const clock = { ...createVirtualClock(), wallMs: () => Date.now() };
  let host: NovaHost;
  let writer: WriterProcess;

  const restart = async () => {
    await writer.close();
    writer = openDiskWriter(host.nova, { ...writerDeps, clock });
    await writer.recover();
  };
  const namesInBase = async () => {
    await clock.advance(1000);
    return (await readdir(host.nova.baseDirectory)).filter((name) => name !== 'quarry');
  };
  /** Lets the disk writer check the link several times. `checkLink` waits for a check that is running. */
  const expectKept = async () => {
    for (let check = 0; check < 5; check += 1) {
      await clock.advance(1000);
      await writer.checkLink({ image: snapshot, lazyName, mayRemove: false });
    }
    expect((await lstat(host.base(snapshot))).isSymbolicLink()).toBe(true);
  };
  const failUnshelve = () => rm(dirname(host.disk), { recursive: true });

  beforeEach(async () => {
    host = await createNovaHost();
    writer = openDiskWriter(host.nova, writerDeps);
    await host.spawn();
    const unlock = await host.lock(snapshot);
    const placement = await placementOf(host.nova, Buffer.alloc(2 ** 17, 'a disk '), `lazy/${lazyName}`);
    const part = `${host.base(snapshot)}.part`;
    await writer.place({ ...placement, name: lazyName, isLazy: true }, { onBuilt: () => truncateSync(part) });
    await rename(part, host.base(snapshot));
    await unlock();
  });
  afterEach(() => writer.close().then(() => host.remove()));

  test('is removed once Nova has deleted the disk', async () => {
    await failUnshelve();
    await expect.poll(namesInBase).toEqual([]);
  });

  test('stays as long as the disk does, and is still watched after a restart', async () => {
    await restart();
    await expectKept();
    await failUnshelve();
    await expect.poll(namesInBase).toEqual([]);
  });

  /** Touches the lazy file as Nova does, at a time that stays recent for the rest of the test. */
  const touch = async (hours: number) => {
    const info = join(host.nova.baseDirectory, 'quarry', `${lazyName}.json`);
    const time = new Date(Date.now() + hours * 3_600_000);
    await writeFile(`${info}.new`, '');
    await utimes(`${info}.new`, time, time);
    await rename(`${info}.new`, info);
  };

  test('is removed while an instance of another image is spawning', async () => {
    await touch(1);
    await mkdir(join(host.nova.instancesPath, baseImage));
    await failUnshelve();
    await expect.poll(namesInBase).toEqual([]);
  });

  test('stays while another instance that may have touched it is spawning', async () => {
    const other = join(host.nova.instancesPath, baseImage);
    await touch(1);
    await restart();
    await expectKept();
    await touch(2);
    await mkdir(other);
    await failUnshelve();
    await expectKept();
    await writeFile(join(other, 'console.log'), '');
    await expect.poll(namesInBase).toEqual([]);
  });
});
