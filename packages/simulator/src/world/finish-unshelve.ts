import { deltaBytesOf } from '@quarry/scenario';
import { Transfer } from '../engine/transfer.ts';
import type { Host } from './world.ts';

/**
 * The CPU time for copying a byte, relative to that for sending or receiving it. `npm run bench -- night` measured 0.7 s
 * per GB for a copy on ext4.
 */
const COPY_CPU_FACTOR = 1 / 3;

/**
 * Models the rest of an unshelve after its download: the host writes the disk, and Nova starts the guest. Sets the
 * unshelve's `runningMs`, unless the host dies while it writes the disk. A streamed image is already on the disk, and
 * Nova's conversion is omitted, as it is without Quarry.
 */
export function finishUnshelve(host: Host, unshelve: number, { isStreamed }: { readonly isStreamed: boolean }): void {
  const { storm, unshelves, copying, net, topology, queue } = host.world;
  const { cloneDisks = true, novaMs = 0 } = storm.hostCosts ?? {};
  const startGuest = (atMs: number): void => {
    copying.delete(unshelve);
    Object.assign(unshelves[unshelve] ?? {}, { runningMs: atMs + novaMs });
  };
  const bytes = cloneDisks || isStreamed ? 0 : takeBytesToCopy(host, storm.unshelves[unshelve]?.image ?? 0);
  if (bytes === 0) return startGuest(queue.nowMs);
  const { generation, endpoint } = host;
  copying.add(unshelve);
  const isAborted = (): boolean => {
    if (host.generation !== generation) copying.delete(unshelve);
    return host.generation !== generation;
  };
  // The CPU and the disk work in parallel, and the copy ends when both are done.
  let running = 2;
  const onDone = (atMs: number): void => {
    running -= 1;
    if (running === 0) startGuest(atMs);
  };
  void new Transfer(net, { bytes: COPY_CPU_FACTOR * bytes, links: [topology.cpus[endpoint]], isAborted, onDone });
  void new Transfer(net, { bytes, links: [topology.disks[endpoint]], isAborted, onDone });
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
