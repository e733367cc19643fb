import { deltaBytesOf } from '@quarry/scenario';
import type { Link } from '../engine/flow-network.ts';
import { Transfer } from '../engine/transfer.ts';
import type { Host } from './world.ts';

/**
 * The CPU cost of copying and of verifying data, relative to `cpuPerGB`. To measure it, compare the unshelves on a
 * replica host in `npm run bench -- night`.
 */
const COPY_CPU_FACTOR = 1 / 3;
const VERIFY_CPU_FACTOR = 1 / 2;

/** Work on a host's disk and CPUs, which run in parallel. */
interface Job {
  readonly generation: number;
  isDone: boolean;
  /** The unshelves that wait for the job. Each receives undefined if the host dies first. */
  readonly waiters: ((atMs: number | undefined) => void)[];
}

/** The latest scan of each base image on each host, which unshelves share while it runs. */
const baseScans = new WeakMap<Host, Map<number, Job>>();

/**
 * Models the rest of an unshelve after its download: the host verifies and writes the disk, and Nova starts the guest.
 * Sets the unshelve's `runningMs`, unless the host dies first. A real host verifies while it downloads, so this errs on
 * the slow side. A streamed image is already on the disk, and Nova's conversion is omitted, as it is without Quarry.
 */
export function finishUnshelve(host: Host, unshelve: number, { isStreamed }: { readonly isStreamed: boolean }): void {
  const { storm, unshelves, copying, queue } = host.world;
  const jobs = isStreamed ? [] : startJobs(host, storm.unshelves[unshelve]?.image ?? 0);
  const startGuest = (atMs: number): void => {
    Object.assign(unshelves[unshelve] ?? {}, { runningMs: atMs + (storm.hostCosts?.novaMs ?? 0) });
  };
  if (jobs.length === 0) return startGuest(queue.nowMs);
  copying.add(unshelve);
  let running = jobs.length;
  for (const { waiters } of jobs)
    waiters.push((atMs) => {
      running -= 1;
      if (running > 0 && atMs !== undefined) return;
      if (copying.delete(unshelve) && atMs !== undefined) startGuest(atMs);
    });
}

function startJobs(host: Host, image: number): Job[] {
  const { storm, topology } = host.world;
  const { endpoint, generation } = host;
  const { cloneDisks = true, diskReadBytesPerSecond } = storm.hostCosts ?? {};
  const { base, replicaHosts } = storm.images[image] ?? {};
  const verify = (part: number): Job =>
    startJob(host, deltaBytesOf(storm, part), topology.diskReads[endpoint], VERIFY_CPU_FACTOR);
  const jobs: Job[] = [];
  if (!cloneDisks) jobs.push(startJob(host, takeBytesToCopy(host, image), topology.disks[endpoint], COPY_CPU_FACTOR));
  const isSnapshot = base !== undefined || replicaHosts !== undefined;
  if (diskReadBytesPerSecond !== undefined && isSnapshot) jobs.push(verify(image));
  if (diskReadBytesPerSecond !== undefined && base !== undefined) {
    const scans = baseScans.get(host) ?? new Map<number, Job>();
    const last = scans.get(base);
    const scan = last?.generation === generation && !last.isDone ? last : verify(base);
    baseScans.set(host, scans.set(base, scan));
    jobs.push(scan);
  }
  return jobs.filter(({ isDone }) => !isDone);
}

function startJob(host: Host, bytes: number, disk: Link | undefined, cpuFactor: number): Job {
  const { net, topology } = host.world;
  const job: Job = { generation: host.generation, isDone: bytes === 0, waiters: [] };
  if (job.isDone) return job;
  const end = (atMs: number | undefined): void => {
    job.isDone = true;
    for (const onEnd of job.waiters.splice(0)) onEnd(atMs);
  };
  const isAborted = (): boolean => {
    if (host.generation !== job.generation) end(undefined);
    return job.isDone;
  };
  let running = 2;
  const onDone = (atMs: number): void => {
    running -= 1;
    if (running === 0) end(atMs);
  };
  void new Transfer(net, { bytes: cpuFactor * bytes, links: [topology.cpus[host.endpoint]], isAborted, onDone });
  void new Transfer(net, { bytes, links: [disk], isAborted, onDone });
  return job;
}

/** Returns the size of the image's delta and of its base image, omitting what the host has copied before. */
function takeBytesToCopy({ world, copiedImages }: Host, image: number): number {
  let bytes = 0;
  for (const part of [image, world.storm.images[image]?.base]) {
    if (part === undefined || copiedImages.has(part)) continue;
    copiedImages.add(part);
    bytes += deltaBytesOf(world.storm, part);
  }
  return bytes;
}
