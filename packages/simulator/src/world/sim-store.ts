import { maskedBytes } from '@quarry/content';
import type { StormFault } from '@quarry/scenario';
import type { FetchAction } from '@quarry/swarm/scheduler';
import type { SimNode } from './sim-node.ts';
import type { Transfer } from './transfers.ts';
import type { World } from './world.ts';

/** The state of Glance. */
export interface SimStore {
  /** How reads fail from now on. Undefined: they work. */
  fails: Extract<StormFault, { readonly kind: 'originFails' }>['how'] | undefined;
  /** Includes reads that wait for the budget. */
  wantedReads: number;
  runningReads: number;
}

/**
 * Records chunks that leave the image store, through a seeder or by a read of Glance. Each chunk should leave it once.
 * `why` is called if some of them left before.
 */
export function recordLeaving(
  { queue, invariants, trace, topology }: World,
  { pack, piece, mask }: Parameters<typeof whyAgain>[2],
  why: () => string | undefined,
): void {
  invariants.originRead(queue.nowMs, pack, piece, mask, () => {
    const reason = why();
    trace?.mark(queue.nowMs, topology.store, 'decision', 'again', { pack, piece, why: reason ?? 'none' });
    return reason;
  });
}

/**
 * Maximum delay of a report about a new piece (SLOW_TELL_MS in link-pace.ts), and the number of messages until a
 * neighbour knows it.
 */
const TELL_MS = 250;
const NEWS_HOPS = 4;
/** Members that are not connected receive reports by gossip after this time, in rounds. Lost reports are repeated. */
const GOSSIP_MS = 3000;
const MS_PER_MEMBER = 2;
/** A node that was cut off does not count for this time, unless it connects again. */
const UNREACHABLE_MS = 75_000;

/**
 * Why a node reads chunks again that had left the store before: the reason why no other holder could deliver them.
 * Undefined if an honest holder can be reached, and the node has had time to learn about it. Then it should have asked
 * that holder. `staleMs`: age of the node's request.
 */
export function whyAgain(
  world: World,
  node: SimNode,
  want: { readonly pack: number; readonly piece: number; readonly mask: number; readonly staleMs?: number },
): string | undefined {
  const { pack, piece, mask } = want;
  if (node.scheduler.load().ignoresPeers) return 'its peers are slow';
  let reason = 'on its way to another';
  for (const other of world.nodes) {
    if (!other.isAlive || other === node || ((other.have.get(pack)?.[piece] ?? 0) & mask) === 0) continue;
    const why = whyNotFrom(world, node, other, want);
    if (why === undefined) return undefined;
    reason = why;
  }
  return reason;
}

function whyNotFrom(
  world: World,
  node: SimNode,
  other: SimNode,
  { pack, piece, staleMs = 0 }: Parameters<typeof whyAgain>[2],
): string | undefined {
  const { wire, queue, nodes, storm } = world;
  const { nowMs } = queue;
  const ends = [node.endpoint, other.endpoint] as const;
  if (other.sender.lie !== undefined) return 'its holder lies';
  if (other.banned.has(node.endpoint) || node.banned.has(other.endpoint)) return 'banned';
  if (wire.isHeldUp(...ends)) return 'cut off';
  const { hopMs, jitterMs } = storm.control;
  const slowness = Math.max(...ends.map((end) => wire.slowness(end)));
  const newsMs = staleMs + TELL_MS + NEWS_HOPS * (hopMs * slowness + jitterMs);
  const reachableMs = nowMs - wire.heldUpUntilMs(...ends);
  const heldMs = nowMs - other.presentSinceMs(pack, piece);
  if (node.connections.has(other.endpoint)) {
    if (heldMs <= newsMs) return 'not heard of yet';
    if (Math.min(reachableMs, nowMs - node.metMs(other.endpoint)) <= newsMs) return 'cut off until now';
    return node.scheduler.load().parkedPeers.includes(other.peer) ? 'stalled before' : undefined;
  }
  if (heldMs <= newsMs + GOSSIP_MS + MS_PER_MEMBER * nodes.length) return 'not heard of yet';
  if (reachableMs <= UNREACHABLE_MS || nowMs - other.startedAtMs <= UNREACHABLE_MS) return 'not connected again yet';
  return undefined;
}

type ReadAction = Extract<FetchAction, { readonly kind: 'readLastResort' }>;

export interface SimOriginRead {
  readonly passedBytes: () => number;
  cancel(): void;
}

interface ReadHandlers {
  /** A piece has arrived, and can be verified. */
  readonly arrived: (piece: ReadAction['pieces'][number]) => void;
  readonly failed: () => void;
  /** Called every second while the read waits for the budget, because that is no stall. */
  readonly waits: () => void;
  /** All pieces have arrived. */
  readonly over: () => void;
}

/**
 * Reads a run of pieces from Glance. Each read has a fixed delay. The pieces then arrive at the speed of the links,
 * each when the budget allows it.
 */
export function startOriginRead(node: SimNode, action: ReadAction, handlers: ReadHandlers): SimOriginRead {
  const { world } = node;
  const { queue, wire, topology, storm, store, packs } = world;
  const pack = packs.indexOf(action.pack);
  const descriptor = packs.at(pack);
  let isOver = false;
  let isReading = false;
  let passed = 0;
  let transfer: Transfer | undefined;

  let giveUp = (): void => {};

  store.wantedReads += 1;
  world.invariants.originTakers({ reads: store.wantedReads });
  const end = (): void => {
    isOver = true;
    giveUp();
    store.wantedReads -= 1;
    if (isReading) store.runningReads -= 1;
    isReading = false;
  };
  const fail = (): void => {
    if (isOver) return;
    end();
    wire.send(topology.store, node.endpoint, handlers.failed);
  };
  /** Waits for the budget before each piece. */
  const take = (at: number, taken: (bytes: number) => void): void => {
    const one = action.pieces[at];
    if (isOver) return;
    if (!one) {
      end();
      return handlers.over();
    }
    const bytes = maskedBytes(descriptor, one.piece, one.mask);
    giveUp = node.budget.take(bytes, () => taken(bytes), handlers.waits);
  };
  const stream = (at: number, bytes: number, failsAfter: number): void => {
    const one = action.pieces[at];
    if (isOver || !one) return;
    if (at >= failsAfter) return fail();
    const { piece, mask } = one;
    recordLeaving(world, { pack, piece, mask }, () => whyAgain(world, node, { pack, piece, mask }));
    transfer = world.transfers.start(
      topology.store,
      node.endpoint,
      bytes,
      () => {
        transfer = undefined;
        passed += bytes;
        handlers.arrived(one);
        take(at + 1, (nextBytes) => stream(at + 1, nextBytes, failsAfter));
      },
      { piece: { pack, piece } },
    );
  };
  take(0, (bytes) => {
    wire.send(node.endpoint, topology.store, () => {
      if (isOver) return;
      isReading = true;
      store.runningReads += 1;
      world.invariants.readsNow(queue.nowMs, store.runningReads);
      const how = store.fails;
      queue.at(queue.nowMs + storm.origin.readDelayMs, () => {
        if (how === 'errors') fail();
        else if (how !== 'hangs')
          stream(0, bytes, how === 'truncates' ? Math.ceil(action.pieces.length / 2) : Infinity);
      });
    });
  });
  return {
    passedBytes: () => passed + (transfer?.passedBytes() ?? 0),
    cancel() {
      if (isOver) return;
      end();
      world.counts.wastedBytes += transfer?.cancel() ?? 0;
    },
  };
}
