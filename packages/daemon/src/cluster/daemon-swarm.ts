import type { ImageRecord, Manifest, ManifestId } from '@quarry/content';
import type { Waiting } from '@quarry/runtime';
import { parsePeerId } from '@quarry/swarm';
import type { AskedAbout, HoldAnswer, HoldState, OrderWord, QuarrySwarm } from '@quarry/swarm';
import type { ClusterReport } from '../common/call-types.ts';

/** A node that can be asked to keep an image. `role` is its role as this node sees it. */
export interface HolderCandidate {
  readonly peer: string;
  readonly zone: string;
  readonly role: 'node' | 'seeder';
}

/** An order to the whole cluster, with plain peer ids. */
export type PlainOrder = WithPlainPeer<OrderWord>;
type WithPlainPeer<Word> = Word extends unknown
  ? { readonly [Key in keyof Word]: Key extends 'peer' ? string : Word[Key] }
  : never;

/** Asks other nodes to fetch an image and to keep it. */
export interface HoldPort {
  members(): readonly HolderCandidate[];
  askToHold(
    peer: string,
    image: { readonly record: ImageRecord; readonly manifest: Manifest },
    waiting: Waiting,
  ): Promise<HoldAnswer>;
  /** Undefined: the node does not keep the image any more. */
  holdStatus(peer: string, manifest: ManifestId, waiting: Waiting): Promise<HoldState | undefined>;
  /** Limits how fast the node fetches the image. Resolves to false if the node does not keep it. */
  paceHold(peer: string, manifest: ManifestId, bytesPerSecond: number, waiting: Waiting): Promise<boolean>;
  /** Resolves to false if the node does not keep the image. */
  releaseHold(peer: string, manifest: ManifestId, waiting: Waiting): Promise<boolean>;
}

/** The swarm as the daemon uses it: peer ids are plain strings, because many come from operators and files. */
export interface DaemonSwarm
  extends Omit<QuarrySwarm, 'issueOrder' | 'askToHold' | 'holdStatus'>,
    Omit<HoldPort, 'members'> {
  askView(peer: string, view: string, query: unknown, waiting?: Waiting): Promise<unknown>;
  askHoldings(
    member: Pick<HolderCandidate, 'peer' | 'role'>,
    packs: readonly AskedAbout[],
    waiting?: Waiting,
  ): ReturnType<QuarrySwarm['askHoldings']>;
  askMember(peer: string, bytes: Uint8Array, waiting?: Waiting): Promise<Uint8Array>;
  ban(peer: string, reason: string): void;
  unban(peer: string): void;
  issueOrder(word: PlainOrder, waiting?: Waiting): Promise<ClusterReport>;
}

export function plainPeers(swarm: QuarrySwarm): DaemonSwarm {
  const id = parsePeerId;
  return {
    ...swarm,
    askView: (peer, view, query, waiting) => swarm.askView(id(peer), view, query, waiting),
    askHoldings: ({ peer, role }, packs, waiting) => swarm.askHoldings({ peer: id(peer), role }, packs, waiting),
    askToHold: (peer, image, waiting) => swarm.askToHold(id(peer), image, waiting),
    holdStatus: (peer, manifest, waiting) => swarm.holdStatus(id(peer), manifest, waiting),
    paceHold: (peer, manifest, bytesPerSecond, waiting) =>
      swarm.steerHold(id(peer), { kind: 'pace', manifest, bytesPerSecond }, waiting),
    releaseHold: (peer, manifest, waiting) => swarm.steerHold(id(peer), { kind: 'release', manifest }, waiting),
    askMember: (peer, bytes, waiting) => swarm.askMember(id(peer), bytes, waiting),
    ban: (peer, reason) => swarm.ban(id(peer), reason),
    unban: (peer) => swarm.unban(id(peer)),
    async issueOrder(word, waiting) {
      const order = 'peer' in word ? { ...word, peer: id(word.peer) } : word;
      const { taken, notTaken } = await swarm.issueOrder(order, waiting);
      return { taken, notTaken };
    },
  };
}
