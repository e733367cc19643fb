import { maskedBytes } from '@quarry/content';
import type { PackId, PeerId } from '@quarry/content';
import { createLeaveWatch, createSeederLedger, emptyMasks, fullMasks, leaveDefaults } from '@quarry/swarm/scheduler';
import type {
  AskEntry,
  FetchAction,
  GivenPiece,
  LedgerAction,
  LedgerEvent,
  PackMasks,
  SeederLedger,
} from '@quarry/swarm/scheduler';
import { createSimBudget } from './sim-budget.ts';
import type { SimBudget } from './sim-budget.ts';
import { peerOf } from './sim-node.ts';
import type { SimNode } from './sim-node.ts';
import { recordLeaving, whyAgain } from './sim-store.ts';
import type { Transfer } from './transfers.ts';
import type { World } from './world.ts';

type AskAction = Extract<FetchAction, { readonly kind: 'ask' }>;

export type SimAskAnswer =
  | { readonly kind: 'wait'; readonly ahead: number }
  | { readonly kind: 'dry'; readonly lacking: readonly PackMasks[] };

/** Called with the results of an ask. */
export interface AskHandlers {
  readonly answered: (answer: SimAskAnswer) => void;
  readonly flowing: (transfer: Transfer) => void;
  readonly arrived: (given: GivenPiece, more: number) => void;
  /** The connection broke before the answer was complete. */
  readonly broken: () => void;
}

interface OpenAsk {
  readonly node: SimNode;
  readonly handlers: AskHandlers;
  readonly askedAtMs: number;
  transfer: Transfer | undefined;
}

/** A seeder: the daemon's ledger with the simulated link of the image store. */
export class SimSeeder {
  readonly world: World;
  readonly endpoint: number;
  readonly peer: PeerId;
  readonly ledger: SeederLedger;
  readonly budget: SimBudget;
  isAlive = true;
  readonly #asks = new Map<number, OpenAsk>();
  readonly #banned = new Set<number>();
  #lastAsk = 0;
  #timer: number | undefined;

  constructor(world: World, endpoint: number) {
    this.world = world;
    this.endpoint = endpoint;
    this.peer = peerOf(endpoint);
    this.ledger = createSeederLedger();
    this.budget = createSimBudget(world, { endpoint, isSeeder: true, joinMs: 0, onAllowance: () => {} });
    for (const descriptor of world.packs.descriptors) {
      const masks = fullMasks(descriptor);
      const pieceBytes = maskedBytes(descriptor, 0, masks[0] ?? 0);
      this.#handle({ kind: 'holds', pack: descriptor.id, masks, isPlain: true, pieceBytes });
    }
  }

  /** Number of pieces that are being sent. */
  get sends(): number {
    return [...this.#asks.values()].filter(({ transfer }) => transfer !== undefined).length;
  }

  nextAsk(): number {
    this.#lastAsk += 1;
    return this.#lastAsk;
  }

  ask(
    ask: number,
    node: SimNode,
    { entries, arriving, isFast, distrusts: parked }: Pick<AskAction, 'entries' | 'arriving' | 'isFast' | 'distrusts'>,
    handlers: AskHandlers,
  ): void {
    if (!this.isAlive) return;
    for (const endpoint of node.banned) this.#checkAccused(endpoint);
    if (this.#banned.has(node.endpoint)) return void this.world.queue.at(this.world.queue.nowMs, handlers.broken);
    this.#asks.set(ask, { node, handlers, askedAtMs: this.world.queue.nowMs, transfer: undefined });
    const distrusts = [...new Set([...parked, ...[...node.banned].map(peerOf)])];
    this.#handle({ kind: 'ask', ask, asker: node.peer, entries, isLacking: false, distrusts, arriving, isFast });
  }

  /** Bans nodes that send bad chunks. The daemon finds them by requesting a chunk from each accused node. */
  #checkAccused(endpoint: number): void {
    if (this.#banned.has(endpoint) || this.world.nodes[endpoint]?.sender.lie !== 'badChunks') return;
    this.#banned.add(endpoint);
    this.peerGone(endpoint);
  }

  withdraw(ask: number): void {
    const open = this.#asks.get(ask);
    this.#asks.delete(ask);
    if (open?.transfer) this.world.counts.wastedBytes += open.transfer.cancel();
    this.#handle({ kind: 'askEnded', ask });
  }

  peerGone(endpoint: number): void {
    for (const [ask, open] of this.#asks) {
      if (open.node.endpoint !== endpoint) continue;
      this.#asks.delete(ask);
      if (open.transfer) this.world.counts.wastedBytes += open.transfer.cancel();
    }
    this.#handle({ kind: 'peerGone', peer: peerOf(endpoint) });
  }

  die(): void {
    this.isAlive = false;
    for (const { transfer } of this.#asks.values()) if (transfer) this.world.counts.wastedBytes += transfer.cancel();
    this.#asks.clear();
    this.budget.die();
    this.world.queue.cancel(this.#timer);
  }

  #handle(event: LedgerEvent): void {
    if (!this.isAlive) return;
    const { queue } = this.world;
    for (const action of this.ledger.handle(event, queue.nowMs)) this.#perform(action);
    queue.cancel(this.#timer);
    const wakeAtMs = this.ledger.wakeAtMs();
    this.#timer =
      wakeAtMs === undefined
        ? undefined
        : queue.at(Math.max(wakeAtMs, queue.nowMs + 1), () => {
            this.#timer = undefined;
            this.#handle({ kind: 'tick' });
          });
  }

  /** If the node has not met all seeders, it may ask several of them for the same piece. */
  #whyMine({ node, askedAtMs }: OpenAsk): string | undefined {
    const { seeders, storm } = this.world;
    const saidMs = askedAtMs - storm.control.hopMs - storm.control.jitterMs;
    const isMissing = seeders.some(
      (other) => other.isAlive && (!node.connections.has(other.endpoint) || node.metMs(other.endpoint) >= saidMs),
    );
    return isMissing ? 'its seeder not met yet' : undefined;
  }

  #perform(action: LedgerAction): void {
    const open = this.#asks.get(action.ask);
    if (action.kind !== 'give') {
      this.#asks.delete(action.ask);
      const { kind } = action;
      open?.handlers.answered(kind === 'wait' ? { kind, ahead: action.ahead } : { kind, lacking: action.lacking });
      return;
    }
    const { ask, pack, piece, mask, more, regive } = action;
    const descriptor = this.world.packs.at(this.world.packs.indexOf(pack));
    if (!open) {
      this.#handle({ kind: 'sendFailed', ask });
      return;
    }
    const { world } = this;
    const want = { pack: world.packs.indexOf(pack), piece, mask, staleMs: world.queue.nowMs - open.askedAtMs };
    let bytes = 0;
    for (let i = 0; i <= more; i += 1) {
      const one = { ...want, piece: piece + i };
      recordLeaving(world, one, () => (i === 0 && regive) || (whyAgain(world, open.node, one) ?? this.#whyMine(open)));
      bytes += maskedBytes(descriptor, one.piece, mask);
    }
    open.transfer = this.world.transfers.start(
      this.endpoint,
      open.node.endpoint,
      bytes,
      () => {
        this.#asks.delete(ask);
        open.handlers.arrived({ pack, piece, mask }, more);
        this.#handle({ kind: 'sent', ask });
      },
      {
        piece: want,
        gate: this.budget,
        broken: () => {
          this.#asks.delete(ask);
          open.handlers.broken();
          this.#handle({ kind: 'sendFailed', ask });
        },
      },
    );
    open.handlers.flowing(open.transfer);
    this.world.invariants.originTakers({ sends: this.world.seeders.reduce((sum, one) => sum + one.sends, 0) });
  }
}

/** Lets a seeder leave by the daemon's rule. Calls `leave` when it may. */
export function leaveInOrder(world: World, seeder: SimSeeder, leave: () => void): void {
  const { queue, packs, wire } = world;
  const watch = createLeaveWatch({
    ours: (pack) => fullMasks(packs.at(packs.indexOf(pack))),
  });
  /** Nodes that have not answered yet. They are not asked again, unless the connection breaks. */
  const asking = new Set<SimNode>();

  const ask = (node: SimNode, asked: readonly PackId[], answered: () => void): void => {
    if (asking.has(node)) return;
    asking.add(node);
    wire.send(seeder.endpoint, node.endpoint, () => {
      const entries = answerOf(node, asked);
      wire.send(node.endpoint, seeder.endpoint, () => {
        asking.delete(node);
        watch.answered(node.peer, entries);
        // The daemon asks for a sample of what the node claims. Only an honest node sends it.
        if (node.sender.lie === undefined) watch.proven(node.peer);
        answered();
      });
    });
  };
  const round = (): void => {
    if (!seeder.isAlive) return;
    const nodes = world.nodes.filter((node) => node.isAlive && node.connections.has(seeder.endpoint));
    for (const node of asking) if (!nodes.includes(node)) asking.delete(node);
    const asked = watch.ask(
      nodes.map((node) => node.peer),
      queue.nowMs,
    );
    let isOver = false;
    const conclude = (): void => {
      if (isOver || !seeder.isAlive) return;
      isOver = true;
      const { mayLeave, isAskingAnew, unsafePieces } = watch.verdict(queue.nowMs);
      world.trace?.mark(queue.nowMs, seeder.endpoint, 'decision', mayLeave ? 'leaves' : 'may not leave', {
        unsafePieces,
      });
      if (mayLeave) leave();
      else queue.at(queue.nowMs + (isAskingAnew ? 0 : leaveDefaults.roundMs), round);
    };
    for (const node of nodes) {
      ask(node, asked, () => {
        if (watch.isComplete) conclude();
      });
    }
    if (watch.isComplete) conclude();
    else queue.at(queue.nowMs + leaveDefaults.roundMs, conclude);
  };
  round();
}

/**
 * The answer of a node, as in the daemon: the packs that it needs, and what it has of the requested ones. A node that
 * lies claims all chunks.
 */
function answerOf(node: SimNode, asked: readonly PackId[]): AskEntry[] {
  const { packs } = node.world;
  const entries = new Map(node.unshelver.needs().map((entry) => [entry.pack, entry]));
  for (const pack of asked) {
    const have = node.masksOf(packs.indexOf(pack));
    if (!entries.has(pack)) entries.set(pack, { pack, need: emptyMasks(have.length), have });
  }
  return [...entries.values()].map((entry) => {
    const descriptor = packs.at(packs.indexOf(entry.pack));
    const isBoasting = node.sender.showsEverything;
    return { ...entry, have: isBoasting ? fullMasks(descriptor) : entry.have.slice() };
  });
}
