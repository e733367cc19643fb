// Nova's part of each job that is measured. A job rejects if its result is wrong, or if Quarry took another way.
import { randomUUID } from 'node:crypto';
import { lstat, mkdir, readdir, rm, writeFile } from 'node:fs/promises';
import { dirname, join } from 'node:path';
import { systemClock as clock } from '@quarry/runtime';
import type { Abortable } from '@quarry/runtime';
import { pollUntilSolved, runToEnd } from '@quarry/storm';
import { listImages, showMetrics } from '../../packages/daemon/src/control/control-api.ts';
import { instanceOf } from '../../packages/storm/src/glance/nova-requests.ts';
import { acceptDownload, acquireLock, basePathOf, makeDisk } from '../../packages/storm/src/nova-compute.ts';
import { checkSame, warm, warmPages } from '../files.ts';
import type { CpuTime } from './cpu-time.ts';
import type { Snapshot } from './disks.ts';
import { createMeter } from './meter.ts';
import type { Processes } from './meter.ts';
import { POLL } from './site.ts';
import type { Host, Site } from './site.ts';

export interface Shelved extends Snapshot {
  readonly id: string;
  readonly instance: string;
  /** CPU time of the host and the seeder, until the seeder has signed the snapshot and its raw image. */
  readonly time: CpuTime;
}

/** Uploads a snapshot through the gateway of the shelving host. */
export async function shelve(site: Site, snapshot: Snapshot, { signal }: Abortable): Promise<Shelved> {
  const { shelving, seeder, base } = site;
  const meter = createMeter({ ...shelving.processes, seeder: seeder.member().process.pid }, { signal });
  const name = randomUUID();
  const { offered } = await seeder.countSigned();
  await warmPages(base.raw, shelving.instances, signal);
  let id = '';
  const time = await meter.measure(async () => {
    id = await shelving.images.shelve({ name, path: snapshot.path }, base.id, { signal });
    await pollUntilSolved({ clock, signal }, POLL, async () => {
      await meter.waitUntilIdle(); // each question costs the seeder CPU time
      return (await seeder.hasRawImage(id)) ? undefined : 'the seeder has not signed the snapshot';
    });
  });
  if ((await seeder.countSigned()).offered === offered)
    throw new Error('the seeder has not used the offer of the host');
  return { ...snapshot, id, instance: instanceOf(name), time };
}

/**
 * Has the other host prepare the disk, and deletes the instance. The changes stay in the cache of that host.
 * The result includes the node that sends them, as `peer`.
 */
export async function unshelve(site: Site, shelved: Shelved, { signal }: Abortable): Promise<CpuTime> {
  const { unshelving: host, base } = site;
  const peer = site.shelving.node.process.pid;
  const running = { prefix: host.prefix, signal };
  const disk = join(host.instances, shelved.instance, 'disk');
  const snapshotFile = basePathOf(host.instances, shelved.id);
  const baseFile = basePathOf(host.instances, base.id);
  await mkdir(dirname(disk));
  await writeFile(`${disk}.info`, JSON.stringify({ [disk]: 'qcow2' }));
  await warmPages(shelved.path, host.instances, signal);
  await warm(baseFile, signal);

  const fetchSnapshot = async (): Promise<void> => {
    await using _lock = await acquireLock(snapshotFile, { clock, signal });
    await host.images.download(shelved.id, `${snapshotFile}.part`, { signal });
    await acceptDownload(snapshotFile, { isQcow2: false }, running);
  };
  const { time, receivedBytes } = await measureHost(host, { ...host.processes, peer }, fetchSnapshot, { signal });

  if (receivedBytes < shelved.changedBytes) throw new Error('the host has not received the changes from a peer');
  if (!(await lstat(snapshotFile)).isSymbolicLink()) throw new Error('the snapshot has got no lazy base file');
  const { stdout } = await runToEnd(['qemu-img', 'info', disk], running);
  if (!stdout.includes(baseFile)) throw new Error('the disk does not lie on its base image');
  await runToEnd(['qemu-img', 'compare', '-f', 'qcow2', '-F', 'qcow2', disk, shelved.path], running);
  await makeDisk({ base: snapshotFile, disk, fetchBaseImage: async () => baseFile }, running);
  // The placer would take files that vanish before it has removed its marks for a failure of Nova.
  await pollUntilSolved({ clock, signal }, POLL, async () => {
    const names = [...(await readdir(dirname(disk))), ...(await readdir(dirname(baseFile)))];
    const mark = names.find((name) => name.includes('.quarry'));
    return mark && `the placer does not remove ${mark}`;
  });
  await rm(dirname(disk), { recursive: true });
  await rm(snapshotFile);
  return time;
}

/** Brings the base image into the cache of the shelving host. */
export async function cacheBaseImage({ shelving, base }: Site, { signal }: Abortable): Promise<void> {
  // Until the node has found its seeder, it passes the download on to Glance.
  await pollUntilSolved({ clock, signal }, POLL, async () => {
    await shelving.images.download(base.id, '/dev/null', { signal });
    const listed = (await shelving.node.client.call(listImages, {}, { signal })).find(({ image }) => image === base.id);
    return listed && listed.localBytes === listed.imageBytes ? undefined : 'the host does not keep the base image';
  });
}

/** Downloads the base image through the gateway of the shelving host, which must have it in its cache. */
export async function download({ shelving: host, base }: Site, { signal }: Abortable): Promise<CpuTime> {
  const file = join(host.instances, 'download');
  const read = (): Promise<void> => host.images.download(base.id, file, { signal });
  const { time, receivedBytes } = await measureHost(host, host.processes, read, { signal });
  if (receivedBytes > 0) throw new Error('the image was not in the cache of the host');
  await checkSame(base.qcow2, file, signal);
  await rm(file);
  return time;
}

/** Also returns the bytes of chunks that the host has received meanwhile, from other hosts or the seeder. */
async function measureHost(
  host: Host,
  processes: Processes,
  work: () => Promise<void>,
  { signal }: Abortable,
): Promise<{ readonly time: CpuTime; readonly receivedBytes: number }> {
  const countReceived = async (): Promise<number> => {
    const metrics = await host.node.client.call(showMetrics, {}, { signal });
    return Number(/^quarry_received_plain_bytes_total (\S+)$/m.exec(metrics)?.[1] ?? 0);
  };
  const before = await countReceived();
  const time = await createMeter(processes, { signal }).measure(work);
  return { time, receivedBytes: (await countReceived()) - before };
}
