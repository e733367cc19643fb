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
  /** The bytes that this job and those that it waits for have yet to process. */
  remainingBytes: () => number;
  /** The unshelves that wait for the job. Each receives undefined if the host dies first. */
  readonly waiters: ((atMs: number | undefined) => void)[];
}

interface Work {
  readonly bytes: number;
  readonly disk: Link | undefined;
  readonly cpuFactor: number;
}

/** The latest scan of each base image on each host. A later one shares the rest of it, and then reads what it missed. */
const baseScans = new WeakMap<Host, Map<number, Job>>();

/**
 * Models the rest of an unshelve after its download: the host writes the disk and reads it back, and Nova starts the
 * guest. Sets the unshelve's `runningMs`, unless the host dies first. A real host writes the disk and scans the base file
 * while it downloads, so this errs on the slow side.
 * A streamed image is already on the disk, and Nova's conversion is omitted, as it is without Quarry.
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
  const verify = (bytes: number, after: Job | undefined): Job =>
    startJob(host, { bytes, disk: topology.diskReads[endpoint], cpuFactor: VERIFY_CPU_FACTOR }, after);
  const copy = cloneDisks
    ? undefined
    : startJob(host, {
        bytes: takeBytesToCopy(host, image),
        disk: topology.disks[endpoint],
        cpuFactor: COPY_CPU_FACTOR,
      });
  const jobs = copy ? [copy] : [];
  const isSnapshot = base !== undefined || replicaHosts !== undefined;
  if (diskReadBytesPerSecond !== undefined && isSnapshot) jobs.push(verify(deltaBytesOf(storm, image), copy));
  if (diskReadBytesPerSecond !== undefined && base !== undefined) {
    const scans = baseScans.get(host) ?? new Map<number, Job>();
    const last = scans.get(base);
    const running = last?.generation === generation && !last.isDone ? last : undefined;
    const scan = verify(deltaBytesOf(storm, base) - (running?.remainingBytes() ?? 0), running);
    baseScans.set(host, scans.set(base, scan));
    jobs.push(scan);
  }
  return jobs.filter(({ isDone }) => !isDone);
}

/** The work begins once `after` is done. */
function startJob(host: Host, { bytes, disk, cpuFactor }: Work, after?: Job): Job {
  const { net, topology, queue } = host.world;
  const remainingBytes = (): number => bytes + (after?.remainingBytes() ?? 0);
  const job: Job = { generation: host.generation, isDone: false, remainingBytes, waiters: [] };
  if (bytes < 1) return after ?? { ...job, isDone: true };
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
  const begin = (): void => {
    const cpu = new Transfer(net, {
      bytes: cpuFactor * bytes,
      links: [topology.cpus[host.endpoint]],
      isAborted,
      onDone,
    });
    const io = new Transfer(net, { bytes, links: [disk], isAborted, onDone });
    job.remainingBytes = () => Math.max(io.sendableBytes(), cpu.sendableBytes() / cpuFactor);
  };
  if (after && !after.isDone) after.waiters.push((atMs) => (atMs === undefined ? end(atMs) : queue.at(atMs, begin)));
  else begin();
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
