import { limits } from '@quarry/content';
import type { Workload, WorkloadHost, WorkloadPack, WorkloadRun } from '@quarry/content/bound';
import type { PackRuns } from './api.ts';
import type { PlanInput, PlanLinks } from './batch.ts';
import { bytesOfChunks, chunksOfRuns } from './pack-runs.ts';

/** A workload with the number of cores of each host and each seeder, where it is known. */
export interface PlanWorkload extends Workload {
  readonly hosts: readonly (WorkloadHost & { readonly cores?: number | undefined })[];
  readonly seederCores?: readonly (number | undefined)[];
}

/**
 * Converts the batch into the input of the lower bound. It contains the hosts that unshelve, and those that have
 * some of the chunks.
 *
 * A workload only has uncompressed chunks of 64 KiB. If the real chunks are smaller or compressed, the links are faster
 * by the same factor instead.
 */
export function planWorkload({ facts, unshelves }: PlanInput, links: PlanLinks): PlanWorkload {
  const unshelving = new Set(unshelves.map(({ host }) => host));
  const members = [...facts.members.keys()].filter((i) => {
    const member = facts.members[i];
    return unshelving.has(i) || (member?.role === 'node' && member.holds.length > 0);
  });
  const placeOf = new Map(members.map((member, place) => [member, place]));
  const zones = [...new Set(members.map((member) => facts.members[member]?.zone ?? ''))];
  const packs: WorkloadPack[] = facts.packs.map(({ chunkCount }) => ({ chunks: chunkCount }));
  const images = facts.images.map((image) => ({
    runs: image.kind === 'known' ? image.chunks.flatMap(workloadRuns) : runsOfWhole(image.imageBytes, packs),
  }));
  const speedUp = speedUpOf({ facts, unshelves });
  const rate = (bytesPerSecond: number): number => bytesPerSecond * speedUp;
  const host = (member: number): PlanWorkload['hosts'][number] => ({
    zone: zones.indexOf(facts.members[member]?.zone ?? ''),
    upBytesPerSecond: rate(links.hosts[member]?.upBytesPerSecond ?? 0),
    downBytesPerSecond: rate(links.hosts[member]?.downBytesPerSecond ?? 0),
    cores: facts.members[member]?.link?.cores,
  });
  const seeders = facts.members.filter(({ role }) => role === 'seeder');
  const { originBytesPerSecond } = facts.limits;
  const uplink = zones.length > 1 ? rate(links.zoneBytesPerSecond) : Infinity;
  return {
    hosts: members.map(host),
    zones: zones.map(() => ({ downBytesPerSecond: uplink })),
    origin: {
      bytesPerSecond: rate(links.originBytesPerSecond),
      seeders: seeders.length,
      isReadable: seeders.length === 0,
      budgetBytesPerSecond: rate(originBytesPerSecond ?? Infinity),
    },
    seederCores: seeders.map(({ link }) => link?.cores),
    packs,
    images,
    unshelves: unshelves.map(({ image, host: member, atMs }) => ({ host: placeOf.get(member) ?? 0, image, atMs })),
    shelves: [],
    holdings: members.flatMap((member, place) =>
      (facts.members[member]?.holds ?? []).flatMap(workloadRuns).map((run) => ({ host: place, run })),
    ),
    faults: [],
  };
}

function workloadRuns({ pack, runs }: PackRuns): WorkloadRun[] {
  const list: WorkloadRun[] = [];
  for (let i = 0; i + 1 < runs.length; i += 2)
    list.push({ pack, firstChunk: runs[i] ?? 0, chunkCount: runs[i + 1] ?? 0 });
  return list;
}

/** Makes up packs that no node holds, for an image with unknown chunks. */
function runsOfWhole(imageBytes: number, packs: WorkloadPack[]): WorkloadRun[] {
  const list: WorkloadRun[] = [];
  for (let left = Math.ceil(imageBytes / limits.fixedChunkBytes); left > 0; left -= limits.maxChunksPerPack) {
    const chunks = Math.min(left, limits.maxChunksPerPack);
    list.push({ pack: packs.push({ chunks }) - 1, firstChunk: 0, chunkCount: chunks });
  }
  return list;
}

/** Uncompressed bytes per byte on the link. */
function speedUpOf({ facts, unshelves }: PlanInput): number {
  let chunks = 0;
  let bytes = 0;
  for (const image of new Set(unshelves.map((unshelve) => unshelve.image))) {
    const of = facts.images[image];
    if (of?.kind !== 'known') continue;
    bytes += bytesOfChunks(chunksOfRuns(of.chunks, facts.packs), facts.packs);
    for (const { runs } of of.chunks) for (let i = 1; i < runs.length; i += 2) chunks += runs[i] ?? 0;
  }
  return bytes === 0 ? 1 : (chunks * limits.fixedChunkBytes) / (bytes * facts.wireRatio);
}
