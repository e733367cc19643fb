import type { PackId, PeerId } from '@quarry/content';
import type { Random } from '@quarry/runtime';
import type { AskEntry } from './fetch-events.ts';
import { isEmptyMasks } from './piece-masks.ts';
import type { PieceMasks } from './piece-masks.ts';
import { pickIndex } from './scheduler-state.ts';

/**
 * Decides when a seeder may stop. It may stop when `leaveHolders` living nodes hold each chunk that some living node
 * still needs and that this seeder has. Then even `leaveHolders` − 1 nodes that die together take no needed chunk with
 * them.
 *
 * The seeder asks all connected nodes in rounds, because every node is connected to every seeder. Other seeders do not
 * count as holders, because they may stop, too.
 *
 * A node can claim chunks that it does not have. So it counts as a holder only after it has sent one of them.
 */
export interface LeaveWatch {
  /** Starts a round with the connected nodes. Ask each what it needs, and what it has of the returned packs. */
  ask(nodes: Iterable<PeerId>, nowMs: number): readonly PackId[];
  /** Takes the answer of a node. It neither needs nor has packs that the answer does not name. */
  answered(node: PeerId, entries: readonly AskEntry[]): void;
  /** For each unproven node, a random chunk that it claims to have and that some node needs. */
  samples(random: Random): readonly Sample[];
  /** The node has sent its sample, and the data was right. */
  proven(node: PeerId): void;
  /** Whether all nodes of this round have answered. */
  readonly isComplete: boolean;
  verdict(nowMs: number): LeaveVerdict;
}

export interface Sample {
  readonly node: PeerId;
  readonly pack: PackId;
  readonly piece: number;
  /** One chunk. */
  readonly mask: number;
}

export interface LeaveVerdict {
  readonly mayLeave: boolean;
  /** Number of pieces with needed chunks that too few nodes hold. */
  readonly unsafePieces: number;
  /** Nodes that need these pieces. */
  readonly needers: readonly PeerId[];
  /** Nodes that have not answered yet. */
  readonly unheard: readonly PeerId[];
  /** Start the next round at once: a node needs a pack that the others were not asked about. */
  readonly isAskingAnew: boolean;
}

export const leaveDefaults = {
  /** Number of living nodes that must hold each needed chunk. At least 1. */
  leaveHolders: 3,
  /** Maximum time to wait for answers in a round, and the pause between rounds. */
  roundMs: 500,
  /**
   * A connected node that does not answer for this time counts as dead. Longer than most hosts are blocked, and short
   * enough for an operator to wait.
   */
  silentMs: 25_000,
} as const;

export type LeaveOptions = Readonly<Record<keyof typeof leaveDefaults, number>>;

interface NodeState {
  entries: readonly AskEntry[];
  /** The round of the last answer. 0: none yet. */
  round: number;
  /** Time of the first question that it has not answered. */
  askedAtMs: number;
  isProven: boolean;
}

export function createLeaveWatch(
  deps: {
    /** The chunks of a pack that this seeder has. Undefined if it does not know the pack. */
    readonly ours: (pack: PackId) => PieceMasks | undefined;
  },
  chosen: Partial<LeaveOptions> = {},
): LeaveWatch {
  const options = { ...leaveDefaults, ...chosen };
  const states = new Map<PeerId, NodeState>();
  let asked: readonly PackId[] = [];
  let round = 0;

  const neededPacks = (): PackId[] => {
    const packs = new Set<PackId>();
    for (const { entries } of states.values()) {
      for (const { pack, need } of entries) if (!isEmptyMasks(need) && deps.ours(pack)) packs.add(pack);
    }
    return [...packs];
  };
  /** Chunks that this seeder has and that some node needs. */
  const neededMasks = (): Map<PackId, PieceMasks> => {
    const needed = new Map<PackId, PieceMasks>();
    for (const { entries } of states.values()) {
      for (const { pack, need } of entries) {
        const ours = isEmptyMasks(need) ? undefined : deps.ours(pack);
        if (!ours) continue;
        const before = needed.get(pack);
        needed.set(
          pack,
          ours.map((mask, piece) => (mask & (need[piece] ?? 0)) | (before?.[piece] ?? 0)),
        );
      }
    }
    return needed;
  };
  const isSilent = (state: NodeState, nowMs: number): boolean =>
    state.round !== round && nowMs - state.askedAtMs >= options.silentMs;

  return {
    ask(nodes, nowMs) {
      const connected = new Set(nodes);
      for (const node of states.keys()) if (!connected.has(node)) states.delete(node);
      for (const node of connected) {
        const state = states.get(node);
        if (!state) states.set(node, { entries: [], round: 0, askedAtMs: nowMs, isProven: false });
        else if (state.round === round) state.askedAtMs = nowMs;
      }
      round += 1;
      asked = neededPacks();
      return asked;
    },
    answered(node, entries) {
      const state = states.get(node);
      if (state) Object.assign(state, { entries, round });
    },
    samples(random) {
      const needed = neededMasks();
      return [...states].flatMap(([node, state]) => {
        if (state.isProven || state.round !== round) return [];
        const claimed = state.entries.flatMap(({ pack, have }) =>
          [...(needed.get(pack) ?? [])].flatMap((mask, piece) => {
            const claim = mask & (have[piece] ?? 0);
            return claim === 0 ? [] : [{ node, pack, piece, mask: claim & -claim }];
          }),
        );
        return claimed.length === 0 ? [] : [claimed[pickIndex(random, claimed.length)] as Sample];
      });
    },
    proven(node) {
      const state = states.get(node);
      if (state) state.isProven = true;
    },
    get isComplete() {
      for (const state of states.values()) if (state.round !== round) return false;
      return true;
    },
    verdict(nowMs) {
      const living = [...states].filter(([, state]) => !isSilent(state, nowMs));
      const unheard = living.filter(([, state]) => state.round === 0).map(([node]) => node);
      const needers = new Set<PeerId>();
      let unsafePieces = 0;
      for (const pack of neededPacks()) {
        const reports = living.flatMap(([node, state]) => {
          const entry = state.entries.find((one) => one.pack === pack);
          return entry ? [{ node, entry, isHolder: state.round === round && state.isProven }] : [];
        });
        const haves = reports.filter(({ isHolder }) => isHolder).map(({ entry }) => entry.have);
        for (const [piece, mask] of (deps.ours(pack) ?? []).entries()) {
          const short = mask & ~heldBy(haves, piece, options.leaveHolders);
          if (short === 0) continue;
          let isUnsafe = false;
          for (const { node, entry } of reports) {
            if (((entry.need[piece] ?? 0) & short) === 0) continue;
            isUnsafe = true;
            needers.add(node);
          }
          if (isUnsafe) unsafePieces += 1;
        }
      }
      return {
        mayLeave: unsafePieces === 0 && unheard.length === 0,
        unsafePieces,
        needers: [...needers],
        unheard,
        isAskingAnew: neededPacks().some((pack) => !asked.includes(pack)),
      };
    },
  };
}

/** The chunks of a piece that at least `count` nodes have. */
function heldBy(haves: readonly PieceMasks[], piece: number, count: number): number {
  // atLeast[k]: chunks that more than k nodes have
  const atLeast = Array.from({ length: count }, () => 0);
  for (const have of haves) {
    let mask = have[piece] ?? 0;
    for (let k = 0; k < count && mask !== 0; k += 1) {
      const before = atLeast[k] ?? 0;
      atLeast[k] = before | mask;
      mask &= before;
    }
  }
  return atLeast[count - 1] ?? 0;
}
