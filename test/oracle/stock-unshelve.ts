// Repeats an unshelve with stock Nova on the same file system, and compares the files in everything but their contents.
import { mkdir, readFile, rm, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { until } from '@quarry/rig';
import { expect } from 'vitest';
import { kindOf, pathInBase } from './disk-files.ts';
import { describeDisk, describeFile } from './file-traits.ts';
import { bytesOf, itemOf, MIB } from './model.ts';
import type { Host } from './start-hosts.ts';
import type { Server } from './start-servers-api.ts';
import type { World } from './world.ts';

interface Unshelve {
  readonly instance: number;
  readonly server: Server;
  readonly host: Host;
}

export interface StockFiles {
  readonly disk: Awaited<ReturnType<typeof describeDisk>>;
  readonly baseFile: Awaited<ReturnType<typeof describeFile>>;
  /** The virtual size of the base image. */
  readonly baseImageBytes: number;
}

/** XFS rounds allocations up to the extent size hint. */
const ROUNDING_BYTES = MIB;

/** Unshelves the instance without Quarry, with the host's Nova settings and a copy of its file for the base image. */
export async function unshelveWithStockNova(world: World, { instance, server, host }: Unshelve): Promise<StockFiles> {
  const { nova, cloud } = world.site;
  const { owner, image } = itemOf(world.model.instances, instance);
  const { content } = itemOf(world.model.images, image);
  const instancesPath = `${host.instancesPath}-stock`;
  await mkdir(join(instancesPath, '_base'), { recursive: true });
  try {
    const baseFile = pathInBase(host.instancesPath, server.baseImage);
    const kind = await kindOf(baseFile);
    // Reading a lazy file would complete it.
    const bytes = kind === 'file' ? await readFile(baseFile) : bytesOf(content);
    if (kind) await writeFile(pathInBase(instancesPath, server.baseImage), bytes);
    const settings = { ...host.novaOptions, instancesPath, endpoint: cloud.glance.url };
    const error = await nova.run({ do: 'spawn', server }, { ...settings, identity: world.identityOf(owner) });
    if (error !== undefined) throw new Error(`stock Nova failed: ${error}`);
    return {
      disk: await describeDisk(join(instancesPath, server.id, 'disk')),
      baseFile: await describeFile(pathInBase(instancesPath, server.image)),
      baseImageBytes: content.sizeMib * MIB,
    };
  } finally {
    await rm(instancesPath, { recursive: true });
  }
}

/**
 * Throws unless the files of a finished unshelve behave like stock Nova's. `isThin` must be false if the disk was
 * prepared without its real base image, because it then contains more clusters.
 */
export async function compareWithStock(
  stock: StockFiles,
  { server, host }: Unshelve,
  { isThin }: { readonly isThin: boolean },
): Promise<void> {
  const disk = await describeDisk(join(host.instancesPath, server.id, 'disk'));
  const { allocatedBytes, sharedBytes, clusters } = disk;
  const isPreallocated = host.novaOptions.preallocates;
  // If the base image ends within a cluster, the digests of that cluster never match, so Quarry always stores it.
  const partial = stock.baseImageBytes / disk.header.clusterBytes;
  const whole = (all: readonly number[]) => all.filter((cluster) => !(cluster < partial && partial < cluster + 1));
  expectSame(
    'the disk',
    { ...disk, clusters: whole(clusters) },
    {
      ...stock.disk,
      allocatedBytes,
      ...(!isPreallocated && { sharedBytes }),
      clusters: whole(isThin ? stock.disk.clusters : clusters),
    },
  );
  if (isThin) expect(allocatedBytes, 'allocated bytes').toBeLessThanOrEqual(stock.disk.allocatedBytes + ROUNDING_BYTES);
  if (isPreallocated) expect(allocatedBytes, 'preallocated bytes').toBeGreaterThanOrEqual(disk.header.virtualBytes);

  // Nothing writes to a base file, so allocation hints do not matter. Quarry's are world-readable under any umask.
  const { owner, mode, flags, project } = stock.baseFile;
  for (const path of [server.image, server.baseImage].map((image) => pathInBase(host.instancesPath, image))) {
    if ((await kindOf(path)) !== 'file') continue;
    // The disk writer restores the write permission shortly after Nova has accepted the file.
    await until(async () => [mode, 0o644].includes((await describeFile(path)).mode));
    expectSame('a base file', await describeFile(path), { owner, flags, project, selfSharedBytes: 0 });
  }
}

/** Compares the fields of `expected`. The message contains the values, because the oracle does not print diffs. */
function expectSame<Traits extends object>(what: string, actual: Traits, expected: Partial<Traits>): void {
  for (const name of Object.keys(expected) as (keyof Traits & string)[]) {
    const [found, wanted] = [JSON.stringify(actual[name]), JSON.stringify(expected[name])];
    if (found !== wanted) throw new Error(`${what} has ${name} ${found}, expected ${wanted}`);
  }
}
