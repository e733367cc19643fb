// Routine operator actions. With stock Nova, none of them affects the contents of a disk.
import { rename, rm } from 'node:fs/promises';
import { runToEnd, until, wipeData, type Seeder } from '@quarry/rig';
import * as api from '@quarry/daemon';
import { itemOf, MIB } from './model.ts';
import type { Operation, StepOf } from './model.ts';
import type { Host } from './start-hosts.ts';
import type { World } from './world.ts';

interface Context {
  readonly world: World;
  readonly host: Host;
  readonly seeder: Seeder;
  /** Removes the download rate limit and verifies all disks by reading them as their guests would. */
  readonly compare: () => Promise<unknown>;
}

/** At this rate, an image's lazy file stays incomplete for more than a second. */
const THROTTLED_BYTES_PER_SECOND = MIB;
/** UID and GID of the Nova user in Kolla containers. */
const OTHER_OWNER = '42436:42436';

/** Runs an operator action. Returns whether the host had an incomplete lazy file when the action started. */
export async function operate(world: World, { operation, host: index }: StepOf<'operate'>): Promise<boolean> {
  const { seeder, hosts } = world.site;
  if (!seeder) return false;
  const host = hosts[index];
  const wasLazy = (await listLazyImages(host)).length > 0;
  const compare = async (): Promise<unknown> => {
    await limitDownloads(hosts, null);
    return await world.check();
  };
  await operations[operation]({ world, host, seeder, compare });
  return wasLazy;
}

/** Limits the download rate of hosts that use lazy base files, until the next operator action. */
export async function throttle({ site }: World): Promise<void> {
  await limitDownloads(
    site.hosts.filter(({ isLazy }) => isLazy),
    THROTTLED_BYTES_PER_SECOND,
  );
}

const operations: Record<Operation, (context: Context) => Promise<unknown>> = {
  async 'wipe-host'({ host, compare }) {
    await restartAfter(host, wipeData);
    await compare();
  },
  /** The node restarts without its data and identity. Its data disk then comes back with an outdated cache. */
  async 'unmount-host'({ host, compare }) {
    await restartAfter(host, (directory) => rename(directory, `${directory}.away`));
    await withCleanUp(compare, () =>
      restartAfter(host, async (directory) => {
        await rm(directory, { recursive: true });
        await rename(`${directory}.away`, directory);
      }),
    );
  },
  'wipe-seeder': (context) => wipeSeeder(context, []),
  'wipe-all': (context) => wipeSeeder(context, context.world.site.hosts),
  async chown({ host, compare }) {
    // Retry, because chown fails if Quarry renames a file while the command is running.
    const chown = (owner: string) => until(() => runToEnd(['chown', '-R', owner, host.instancesPath]).then(() => true));
    const isRoot = process.getuid?.() === 0;
    if (isRoot) await chown(OTHER_OWNER);
    await host.kill('fuse');
    await host.start();
    await withCleanUp(compare, () => isRoot && chown('0:0'));
  },
  async 'pause-seeder'({ seeder, compare }) {
    const { client } = seeder.member();
    await client.call(api.pause, {});
    await withCleanUp(compare, () => client.call(api.resume, {}));
  },
  async 'stop-seeder'({ seeder, compare }) {
    await seeder.kill();
    const starting = seeder.start();
    await Promise.all([starting, withCleanUp(compare, () => starting)]);
  },
  async drain({ world, host, compare }) {
    const { client } = host.daemon();
    try {
      await client.call(api.drain, {});
      await limitDownloads(world.site.hosts, null);
      await until(async () => (await client.call(api.continueDrain, {})).lazyFiles.length === 0);
      await compare();
    } finally {
      await client.call(api.undrain, {});
    }
  },
};

/**
 * Wipes the seeder. A lazy file's data is lost if both the seeder and Glance lose the image, in either order. So lazy
 * files of deleted images are completed before the wipe, and all others before the next step.
 */
async function wipeSeeder({ world, seeder, compare }: Context, wipedHosts: readonly Host[]): Promise<void> {
  const ids = world.imageIds;
  await untilComplete(
    world,
    ids.filter((_, image) => itemOf(world.model.images, image).isDeleted),
  );
  await seeder.kill();
  await wipeData(seeder.directory);
  await Promise.all([seeder.start(), ...wipedHosts.map((host) => restartAfter(host, wipeData))]);
  await compare();
  await untilComplete(world, ids);
}

/** Runs `cleanUp` even if the comparison fails, because the next sequence reuses the same daemons. */
async function withCleanUp(compare: Context['compare'], cleanUp: () => unknown): Promise<void> {
  try {
    await compare();
  } finally {
    await cleanUp();
  }
}

async function untilComplete({ site }: World, images: readonly string[]): Promise<void> {
  for (const host of site.hosts)
    await until(async () => !(await listLazyImages(host)).some((image) => images.includes(image)));
}

async function restartAfter(host: Host, change: (dataDirectory: string) => Promise<void>): Promise<void> {
  const { directory } = host.daemon();
  await host.kill('daemon');
  await change(directory);
  await host.start();
}

async function listLazyImages(host: Host): Promise<readonly string[]> {
  const { lazyFiles } = await host.daemon().client.call(api.showStatus);
  return lazyFiles.map(({ image }) => image);
}

async function limitDownloads(hosts: readonly Host[], downloadBytesPerSecond: number | null): Promise<void> {
  for (const host of hosts) await host.daemon().client.call(api.changeLimits, { downloadBytesPerSecond });
}
