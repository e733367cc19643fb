import { addPackSets, minusPackSets } from '@quarry/content';
import type { ChunkSet } from '@quarry/content';
import type { PlanFacts, PlanImage } from './api.ts';
import type { PlanInput } from './batch.ts';
import { bytesOfChunks, chunksOfRuns } from './pack-runs.ts';
import type { PackChunks } from './pack-runs.ts';

/**
 * The uncompressed bytes that the hosts of a batch must receive. An image whose chunks no node knows counts as
 * `imageBytes`, all of it from the store.
 */
interface BatchNeeds {
  /** One entry per host, in the order of its first unshelve. */
  readonly hosts: readonly HostNeed[];
  /** In the order of the batch. */
  readonly unshelves: readonly UnshelveNeed[];
  /** Bytes that all hosts together must receive. */
  readonly neededBytes: number;
  /** Bytes that no node holds. The store must send them once. */
  readonly storeBytes: number;
  /** The part of `storeBytes` that no seeder holds either. It is read from Glance. */
  readonly glanceBytes: number;
}

export interface HostNeed {
  /** Index in `PlanFacts.members`. */
  readonly host: number;
  /** Bytes of all images for this host, without zeros. Each chunk counts once. */
  readonly wantedBytes: number;
  /** Bytes that the host has already. */
  readonly localBytes: number;
  /** Bytes that another node holds. */
  readonly peerBytes: number;
  /** Bytes that no other node holds. They come from the store, or from the first host that receives them. */
  readonly storeBytes: number;
  /** The part of `storeBytes` that no seeder holds either. */
  readonly glanceBytes: number;
}

interface UnshelveNeed {
  readonly wantedBytes: number;
  /** Bytes that the host lacks now. */
  readonly missingBytes: number;
  readonly isWhole: boolean;
}

/** Calculates what each host must receive, and from where. */
export function batchNeeds({ facts, unshelves }: PlanInput): BatchNeeds {
  const { packs, members } = facts;
  const holds = members.map(({ holds: runs }) => chunksOfRuns(runs, packs));
  const images = facts.images.map((image) => chunksOfRuns(image.kind === 'known' ? image.chunks : [], packs));
  const bytes = (sets: PackChunks): number => bytesOfChunks(sets, packs);
  const onNodes = new Map<number, ChunkSet>();
  const onSeeders = new Map<number, ChunkSet>();
  for (const [i, { role }] of members.entries())
    addPackSets(role === 'node' ? onNodes : onSeeders, holds[i] ?? new Map());

  const wantedBy = new Map<number, { readonly made: Map<number, ChunkSet>; readonly whole: Set<number> }>();
  const fromStore = new Map<number, ChunkSet>();
  const unmade = new Set<number>();
  const needs = unshelves.map(({ image, host }): UnshelveNeed => {
    const wanted = wantedBy.get(host) ?? { made: new Map<number, ChunkSet>(), whole: new Set<number>() };
    wantedBy.set(host, wanted);
    const whole = wholeBytesOf(facts.images[image]);
    if (whole !== undefined) {
      wanted.whole.add(image);
      unmade.add(image);
      return { wantedBytes: whole, missingBytes: whole, isWhole: true };
    }
    const chunks = images[image] ?? new Map<number, ChunkSet>();
    const missing = minusPackSets(chunks, holds[host] ?? new Map());
    addPackSets(wanted.made, chunks);
    addPackSets(fromStore, minusPackSets(missing, onNodes));
    return { wantedBytes: bytes(chunks), missingBytes: bytes(missing), isWhole: false };
  });
  const wholes = (of: Iterable<number>): number =>
    [...of].reduce((sum, image) => sum + (wholeBytesOf(facts.images[image]) ?? 0), 0);
  const hosts = [...wantedBy].map(([host, { made, whole }]): HostNeed => {
    const missing = minusPackSets(made, holds[host] ?? new Map());
    const storeChunks = minusPackSets(missing, onNodes);
    const storeBytes = bytes(storeChunks);
    const missingBytes = bytes(missing);
    const wantedBytes = bytes(made);
    return {
      host,
      wantedBytes: wantedBytes + wholes(whole),
      localBytes: wantedBytes - missingBytes,
      peerBytes: missingBytes - storeBytes,
      storeBytes: storeBytes + wholes(whole),
      glanceBytes: bytes(minusPackSets(storeChunks, onSeeders)) + wholes(whole),
    };
  });
  return {
    hosts,
    unshelves: needs,
    neededBytes: hosts.reduce((sum, { peerBytes, storeBytes }) => sum + peerBytes + storeBytes, 0),
    storeBytes: bytes(fromStore) + wholes(unmade),
    glanceBytes: bytes(minusPackSets(fromStore, onSeeders)) + wholes(unmade),
  };
}

function wholeBytesOf(image: PlanImage | undefined): number | undefined {
  return image?.kind === 'unmade' ? image.imageBytes : undefined;
}

/** The nodes for one image. Those that hold most of it come first, because an unshelve there needs least. */
export interface ImageHosts {
  readonly image: string;
  /** Bytes of the image without zeros. Null: no node knows its chunks. */
  readonly wantedBytes: number | null;
  readonly hosts: readonly HostStanding[];
}

interface HostStanding {
  readonly peer: string;
  readonly zone: string;
  readonly presentBytes: number;
  /** Bytes that an unshelve on this node must receive. */
  readonly missingBytes: number;
}

/** Pure. */
export function bestHosts({ images, members, packs }: PlanFacts): readonly ImageHosts[] {
  const nodes = members.flatMap(({ peer, zone, role, holds }) =>
    role === 'node' ? [{ peer, zone, holds: chunksOfRuns(holds, packs) }] : [],
  );
  return images.map((one) => {
    if (one.kind === 'unmade') return { image: one.image, wantedBytes: null, hosts: [] };
    const chunks = chunksOfRuns(one.chunks, packs);
    const wantedBytes = bytesOfChunks(chunks, packs);
    const hosts = nodes.map(({ peer, zone, holds }): HostStanding => {
      const missingBytes = bytesOfChunks(minusPackSets(chunks, holds), packs);
      return { peer, zone, presentBytes: wantedBytes - missingBytes, missingBytes };
    });
    return {
      image: one.image,
      wantedBytes,
      hosts: hosts.toSorted((a, b) => b.presentBytes - a.presentBytes || (a.peer < b.peer ? -1 : 1)),
    };
  });
}
