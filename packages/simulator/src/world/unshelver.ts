import { isEmptyMasks } from '@quarry/swarm/scheduler';
import type { AskEntry, FetchAction, FetchWant, PieceMasks } from '@quarry/swarm/scheduler';
import type { TraceFacts } from '../trace.ts';
import { peerOf } from './sim-node.ts';
import type { SimNode } from './sim-node.ts';
import { masksOfRuns } from './sim-packs.ts';

/** As in the daemon: a fetch without progress fails after this time. */
const GIVE_UP_MS = 60_000;

/** The unshelves of one host. Each fetches the missing parts of an image. */
export interface Unshelver {
  begin(unshelve: number): void;
  /** The host dies. `beginAgain` starts its open unshelves again. */
  die(): void;
  /** The daemon has restarted and connected to others. Starts the open unshelves again. */
  beginAgain(): void;
  ended(action: Extract<FetchAction, { readonly kind: 'done' | 'noSource' }>): void;
  /** Whether a current or planned fetch needs the pack. */
  wants(pack: number): boolean;
  isFetching(pack: number): boolean;
  wantedPacks(): Iterable<number>;
  /** The chunks that the unshelves still need, from their start. */
  needs(): readonly AskEntry[];
}

interface Running {
  readonly unshelve: number;
  readonly needs: ReadonlyMap<number, PieceMasks>;
  fetch: number | undefined;
  readonly span: number | undefined;
}

export function createUnshelver(node: SimNode): Unshelver {
  const { world } = node;
  const running = new Map<number, Running>();
  const uses = new Map<number, number>();
  const fetching = new Map<number, number>();
  let lastFetch = 0;
  /** Unshelves of the last process, and those that arrived before this one had connected. */
  let unfinished: number[] = [];

  const count = (map: Map<number, number>, pack: number, step: 1 | -1): void => {
    const next = (map.get(pack) ?? 0) + step;
    if (next === 0) map.delete(pack);
    else map.set(pack, next);
  };
  const start = (one: Running): void => {
    if (!node.isAlive || running.get(one.unshelve) !== one) return;
    lastFetch += 1;
    one.fetch = lastFetch;
    const wants: FetchWant[] = [];
    for (const [pack, wanted] of one.needs) {
      const descriptor = world.packs.at(pack);
      count(fetching, pack, 1);
      const have = node.masksOf(pack).slice();
      const need = wanted.map((mask, piece) => mask & ~(have[piece] ?? 0));
      wants.push({
        descriptor,
        need,
        have,
        cover: world.storm.origin.isReadable ? wanted : undefined,
        known: {
          shown: [...node.board.heard.of(pack)].flatMap(([peer, masks]) =>
            node.connections.has(peer) ? [{ peer: peerOf(peer), masks }] : [],
          ),
          elsewhere: world.gossip.elsewhere(node, pack),
          wanters: world.gossip.wanters(node, pack),
          nearWanters: world.gossip.nearWanters(node, pack),
        },
      });
    }
    node.handle({ kind: 'fetch', fetch: one.fetch, wants, giveUpMs: GIVE_UP_MS });
  };
  const begin = (unshelve: number): void => {
    if (!node.isJoined) {
      unfinished.push(unshelve);
      return;
    }
    const { image } = world.storm.unshelves[unshelve] as { image: number };
    const needs = masksOfRuns(world.storm, world.storm.images[image]?.runs ?? []);
    const name = world.storm.images[image]?.name ?? '';
    const span = world.trace?.begin(node.nowMs, node.endpoint, 'unshelve', name, { unshelve });
    const one: Running = { unshelve, needs, fetch: undefined, span };
    running.set(unshelve, one);
    for (const pack of needs.keys()) count(uses, pack, 1);
    if (findMissing(node, needs) !== undefined) world.gossip.wantsChanged(node);
    node.board.lookAround([...needs.keys()], node.connections, () => start(one));
  };

  const endSpan = ({ span }: Running, facts: TraceFacts): void => {
    if (span !== undefined) world.trace?.end(node.nowMs, span, facts);
  };

  return {
    begin,
    die() {
      for (const one of running.values()) endSpan(one, { isKilled: true });
      unfinished.push(...running.keys());
      running.clear();
      uses.clear();
      fetching.clear();
    },
    beginAgain() {
      const waiting = unfinished;
      unfinished = [];
      for (const unshelve of waiting) begin(unshelve);
    },
    ended(action) {
      for (const [unshelve, one] of running) {
        if (one.fetch !== action.fetch) continue;
        running.delete(unshelve);
        for (const pack of one.needs.keys()) {
          count(uses, pack, -1);
          count(fetching, pack, -1);
        }
        const error =
          action.kind === 'done'
            ? findMissing(node, one.needs)
            : `no host sent the ${action.missingChunks} missing chunks within ${GIVE_UP_MS} ms`;
        Object.assign(world.unshelves[unshelve] ?? {}, { endedMs: node.nowMs, why: error });
        if (error === undefined) world.counts.finished += 1;
        world.invariants.ended(node.nowMs, unshelve, error);
        endSpan(one, error === undefined ? {} : { error });
        world.gossip.wantsChanged(node);
      }
    },
    wants: (pack) => uses.has(pack),
    isFetching: (pack) => fetching.has(pack),
    wantedPacks: () => uses.keys(),
    needs() {
      const needed = new Map<number, AskEntry>();
      for (const { needs } of running.values()) {
        for (const [pack, wanted] of needs) {
          const have = node.masksOf(pack);
          const known = needed.get(pack)?.need;
          const need = wanted.map((mask, piece) => (mask & ~(have[piece] ?? 0)) | (known?.[piece] ?? 0));
          if (!isEmptyMasks(need)) needed.set(pack, { pack: node.packId(pack), need, have });
        }
      }
      return [...needed.values()];
    },
  };
}

/** Describes a needed piece that is not on the disk of the node. Undefined if it has all. */
function findMissing(node: SimNode, needs: ReadonlyMap<number, PieceMasks>): string | undefined {
  for (const [pack, masks] of needs) {
    const piece = masks.findIndex((mask, at) => !node.holds(pack, at, mask));
    if (piece >= 0) return `the host lacks chunks of piece ${piece} of pack ${pack}`;
  }
  return undefined;
}
