// Tests lazy files with real daemons, reading through the daemon's socket. The seeder's data crosses a slow link.
import { stat } from 'node:fs/promises';
import { drain, purgeImages, showStatus } from '@quarry/daemon';
import { createShapedLink, findFreePort, findMissingForFuse, startSmallSite, until } from '@quarry/rig';
import { createSeededRandom, systemClock } from '@quarry/runtime';
import { expect, onTestFinished, test } from 'vitest';
import { readLazy } from '../../packages/files/test/lazy/read-lazy.ts';
import { describeIf } from '../setup/describe-with.ts';
import { attemptOn, usesTracker } from './support/daemon-steps.ts';
import { openLazyBase, rawImageOf, type LazyBase } from './support/lazy-bases.ts';
import { startSmallGlance } from './support/small-glance.ts';

const random = createSeededRandom(49);
const disk = Buffer.from(random.bytes(64 * 2 ** 20)).fill(0, 2 ** 20, 2 ** 21);
const image = rawImageOf(disk);
/** At this rate, the entire file would take four minutes, or twice that at the background download rate. */
const LINK_BYTES_PER_SECOND = 2 ** 18;
const tcp = (port: number | undefined): string => `/ip4/127.0.0.1/tcp/${port}`;

async function expectRead({ socket, name }: LazyBase, offset: number, length: number): Promise<void> {
  const bytes = await readLazy(socket, { name, offset, length });
  expect(bytes.equals(disk.subarray(offset, offset + length))).toBe(true);
}

describeIf(findMissingForFuse(), 'lazy file', () => {
  test('serves reads ahead of the download, which finishes despite node kills, a purge and a seeder outage', async () => {
    const listen = tcp(await findFreePort());
    const dataPort = await findFreePort();
    const shape = { rateBytesPerSecond: LINK_BYTES_PER_SECOND, targets: [dataPort] };
    const link = await createShapedLink({ clock: systemClock }, shape);
    onTestFinished(() => link.close());
    await using site = await startSmallSite(await startSmallGlance([image]), {
      seeder: {
        listen,
        images: [image.id],
        flags: ['--bulk-listen', tcp(dataPort), '--bulk-announce', tcp(link.ports[0])],
      },
    });
    const { seeder } = site;
    const host = await site.startLazyHost('node');
    const node = host.node();
    const file = await openLazyBase(host, image.id);
    expect((await stat(file.socket)).mode & 0o77, "only the daemon's user may access the socket").toBe(0);
    const anywhere = (): number => Math.floor(random.next() * (disk.length - 70_000));

    for (const disruption of ['none', 'kill', 'purge', 'kill']) {
      if (disruption === 'purge') await node.client.call(purgeImages, { what: 'all', isClusterWide: false });
      if (disruption === 'kill')
        await host
          .node()
          .kill()
          .then(() => host.start());
      await Promise.all([expectRead(file, anywhere(), 512), expectRead(file, anywhere(), 70_000)]);
    }
    const { lazyFiles } = await node.client.call(showStatus);
    expect(lazyFiles).toMatchObject([{ image: image.id, totalBytes: disk.length - 2 ** 20 }]);
    expect((await attemptOn(node, 'status')).out).toMatch(new RegExp(`^Lazy +(disk|${image.id}) `, 'm'));

    await usesTracker(node, seeder.id);
    expect(await node.client.call(drain, {})).toMatchObject({ isWaiting: true, lazyFiles: [{ image: image.id }] });

    await seeder.kill();
    await expectRead(file, 2 ** 20, 2 ** 20); // zeros
    const waiting = expectRead(file, disk.length - 4096, 4096);
    // The seeder returns without the slow link.
    const origin = ['--origin', 'glance', '--origin-url', site.glance.url];
    await site.cluster.startSeeder([image.id], [...origin, '--listen', listen, '--bulk-listen', tcp(dataPort)]);
    await waiting;
    await until(async () => (await node.client.call(showStatus)).lazyFiles?.length === 0);
    expect((await file.readComplete()).equals(disk)).toBe(true);
    await until(async () => (await node.client.call(showStatus)).cache.pinnedPacks === 0);
  });
});
