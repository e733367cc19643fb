// Tests when the disk writer stops preparing files, with real files and a process that stands in for nova-compute.
import { spawn } from 'node:child_process';
import { randomUUID } from 'node:crypto';
import { once } from 'node:events';
import { closeSync, openSync, rmSync, truncateSync } from 'node:fs';
import { mkdir, rename, rm } from 'node:fs/promises';
import { join } from 'node:path';
import { createVirtualClock, silentLogger } from '@quarry/runtime';
import { afterEach, beforeEach, expect, onTestFinished, test } from 'vitest';
import { describeWith } from '../../../test/setup/describe-with.ts';
import { createVerdicts, type Verdicts } from '../src/prepare/verdicts.ts';
import { lockPathOf } from '../src/writer/nova-locks.ts';
import { openDiskWriter, type WriterProcess } from '../src/writer/open-disk-writer.ts';
import { createNovaHost, placementOf, request, writerDeps, type NovaHost } from './support/nova-host.ts';

/**
 * Its worker acquires the lock whose path is on each line of the input, and holds them all until the input ends. It is
 * not named nova-compute, because the disk writers of concurrent tests would then read its settings.
 */
const NOVA_COMPUTE = `import fcntl, os, sys
if os.fork():
    os.wait()
    sys.exit()
files = []
for line in sys.stdin:
    files.append(open(line.strip(), "a"))
    fcntl.lockf(files[-1], fcntl.LOCK_EX)
    print(flush=True)`;

const standard = Buffer.alloc(2 ** 17)
  .fill(0x83, 450, 451)
  .fill(0x55, 510, 511)
  .fill(0xaa, 511, 512);
const withoutPartitions = Buffer.from(standard).fill(0, 450, 451);

describeWith(['qemu-utils', 'python3'], 'a host whose Nova rejects base files', () => {
  let host: NovaHost;
  let writer: WriterProcess;
  let verdicts: Verdicts;
  let nova: ReturnType<typeof startNova>;

  const startNova = () => {
    const child = spawn('/usr/bin/python3', ['-Sc', NOVA_COMPUTE]);
    const exited = once(child, 'exit');
    return {
      async lock(image: string): Promise<void> {
        child.stdin.write(`${lockPathOf(host.nova, host.base(image))}\n`);
        await once(child.stdout, 'data');
      },
      async stop(): Promise<void> {
        child.stdin.end();
        await exited;
      },
    };
  };
  const openWriter = async (deps = writerDeps): Promise<void> => {
    writer = openDiskWriter(host.nova, deps);
    await writer.recover();
    verdicts = createVerdicts({ ...writerDeps, writer });
  };
  const place = async (image: string, onBuilt: (part: string) => void, raw: Buffer = standard): Promise<void> => {
    await nova.lock(image);
    const placement = { ...(await placementOf(host.nova, raw)), image, disk: undefined };
    await writer.place(placement, { onBuilt: () => onBuilt(`${host.base(image)}.part`) });
  };
  /** Places a file for a new image, runs Nova's reaction, and resolves to whether the file counts as accepted. */
  const download = async (react: (image: string) => Promise<unknown>, raw?: Buffer): Promise<boolean> => {
    const image = randomUUID();
    await place(image, truncateSync, raw);
    const verdict = new Promise<boolean>((resolve) => verdicts.begin({ image, request }).follow(resolve));
    await react(image);
    return await verdict;
  };
  const accept = (image: string): Promise<void> => rename(`${host.base(image)}.part`, host.base(image));
  const reject = (image: string): Promise<void> => rm(`${host.base(image)}.part`);
  const isStopped = async (): Promise<boolean> => (await writer.status()).problems.some((each) => each.isRejection);

  beforeEach(async () => {
    host = await createNovaHost();
    await mkdir(join(host.nova.instancesPath, 'locks'));
    nova = startNova();
    await openWriter();
  });
  afterEach(async () => {
    await nova.stop();
    await writer.close();
    await host.remove();
  });

  test('stops after two images in a row until nova-compute restarts, even if the disk writer restarts', async () => {
    for (const expected of [false, true]) {
      expect(await download(reject)).toBe(false);
      await writer.close();
      await openWriter();
      expect(await isStopped()).toBe(expected);
    }
    await expect(download(accept)).rejects.toThrow('until nova-compute restarts');
    await expect(writer.inspectBaseImage({ image: randomUUID() })).rejects.toThrow('until nova-compute restarts');

    await nova.stop();
    nova = startNova();
    expect(await download(reject)).toBe(false);
    expect(await isStopped()).toBe(false);
    expect(await download(accept)).toBe(true);
  });

  test('continues if Nova accepts a file between two rejections, but stays stopped if it does so later', async () => {
    for (const react of [reject, accept, reject]) await download(react);
    expect(await isStopped()).toBe(false);
    expect(await download((image) => download(reject).then(() => accept(image)))).toBe(true);
    expect(await isStopped()).toBe(true);
  });

  test('counts an image only once', async () => {
    const image = randomUUID();
    for (let attempt = 0; attempt < 2; attempt += 1) await expect(place(image, rmSync)).rejects.toThrow('has deleted');
    expect(await isStopped()).toBe(false);
  });

  test.for<[string, (image: string) => Promise<unknown>, Buffer?]>([
    ['a nonstandard partition table', reject, withoutPartitions],
    ['a failed metadata request', (image) => (verdicts.noteRequest({ image, request }), reject(image))],
    ['the loss of its lock', (image) => rm(lockPathOf(host.nova, host.base(image)))],
  ])('continues if Nova leaves files unused because of %s', async ([, react, raw]) => {
    expect([await download(react, raw), await download(react, raw)]).toEqual([false, false]);
    expect(await isStopped()).toBe(false);
  });

  test.for([true, false])(
    'counts a rejection only if Nova closes its file before it asks again (%s)',
    async (closes) => {
      const images = [randomUUID(), randomUUID()];
      for (const image of images) {
        let fd = -1;
        await place(image, (part) => (fd = openSync(part, 'w')));
        const verdict = new Promise((resolve) => verdicts.begin({ image, request }).follow(resolve));
        if (closes) closeSync(fd);
        verdicts.noteRequest({ image, request });
        expect(await verdicts.noteAnswer({ image, request })).toBe(true);
        if (!closes) closeSync(fd);
        await reject(image);
        expect(await verdict).toBe(false);
      }
      expect(await isStopped()).toBe(closes);
      if (closes) return;
      // Other tenants' unshelves may need these images as base files.
      await nova.stop();
      for (const image of images) expect(await writer.inspectBaseImage({ image })).toEqual({ kind: 'missing' });
    },
  );

  test('continues if the daemon has not lived to confirm the rejections', async () => {
    for (const image of [randomUUID(), randomUUID()]) {
      await place(image, truncateSync);
      await reject(image);
      expect(await writer.findVerdict({ image, request })).toBe('unused');
    }
    expect(await isStopped()).toBe(false);
  });

  test('stops if Nova deletes one download without opening it, and never opens the next', async () => {
    const clock = createVirtualClock();
    await writer.close();
    await openWriter({ ...writerDeps, clock, logger: silentLogger });
    await expect(place(randomUUID(), rmSync)).rejects.toThrow('Nova has deleted');
    let ticking: NodeJS.Timeout | undefined;
    onTestFinished(() => clearInterval(ticking));
    const wait = (): void => void (ticking = setInterval(() => void clock.advance(60_000), 10));
    await expect(place(randomUUID(), wait)).rejects.toThrow('Nova did not open');
    expect(await isStopped()).toBe(true);
  });
});
