import type { PackId, PeerId } from '@quarry/content';
import { createSeededRandom } from '@quarry/runtime';
import type { Random } from '@quarry/runtime';
import type { StormHost } from '@quarry/scenario';
import { budgetDefaults, createFetchScheduler, createLinkPace, emptyMasks } from '@quarry/swarm/scheduler';
import type {
  FetchAction,
  FetchEvent,
  FetchScheduler,
  LinkPace,
  OriginAllowance,
  PieceMasks,
  Role,
} from '@quarry/swarm/scheduler';
import type { TraceFacts, TraceSink } from '../trace.ts';
import { createHaveBoard } from './have-board.ts';
import type { HaveBoard } from './have-board.ts';
import { createReceiver } from './receiver.ts';
import type { Receiver } from './receiver.ts';
import { createSender } from './sender.ts';
import type { Sender } from './sender.ts';
import { createSimBudget } from './sim-budget.ts';
import type { SimBudget } from './sim-budget.ts';
import { createUnshelver } from './unshelver.ts';
import type { Unshelver } from './unshelver.ts';
import type { World } from './world.ts';

/** As in the daemon: a timer that is this late reports that the process was blocked. */
const HELD_UP_MS = 200;

/** A compute host: the daemon's scheduler and sender slots, with simulated messages, links and disk. */
export class SimNode {
  readonly world: World;
  readonly endpoint: number;
  readonly peer: PeerId;
  readonly host: StormHost;
  readonly random: Random;
  /** The chunks on its disk, per pack. */
  readonly have: Map<number, PieceMasks> = new Map();
  readonly connections: Set<number> = new Set();
  readonly banned: Set<number> = new Set();
  readonly pace: LinkPace = createLinkPace();
  budget: SimBudget;
  scheduler: FetchScheduler;
  sender: Sender;
  receiver: Receiver;
  board: HaveBoard;
  unshelver: Unshelver;
  isAlive = true;
  /** Whether it has had time to connect to others since it started. */
  isJoined = true;
  startedAtMs: number = -Infinity;
  readonly #present: Map<number, Float64Array> = new Map();
  readonly #bad: Map<number, PieceMasks> = new Map();
  readonly #met: Map<number, number> = new Map();
  #life = 0;
  #timer: number | undefined;
  #timerAtMs = Infinity;
  #diskFreeAtMs = 0;

  constructor(world: World, endpoint: number) {
    this.world = world;
    this.endpoint = endpoint;
    this.host = world.storm.hosts[endpoint] as StormHost;
    this.peer = peerOf(endpoint);
    this.random = createSeededRandom(world.storm.seed * 1_000_003 + endpoint + 1);
    this.scheduler = createFetchScheduler({ self: this.peer, random: this.random, pace: this.pace });
    this.sender = createSender(this);
    this.receiver = createReceiver(this);
    this.board = createHaveBoard(this);
    this.unshelver = createUnshelver(this);
    this.budget = this.#createBudget(0);
  }

  get nowMs(): number {
    return this.world.queue.nowMs;
  }

  /** Sends an event to the scheduler, and performs its actions. */
  handle(event: FetchEvent): void {
    if (!this.isAlive) return;
    for (const action of this.scheduler.handle(event, this.nowMs)) this.#perform(action);
    this.#arm();
  }

  masksOf(pack: number): PieceMasks {
    let masks = this.have.get(pack);
    if (!masks) {
      masks = emptyMasks(this.world.packs.at(pack).pieceCount);
      this.have.set(pack, masks);
    }
    return masks;
  }

  holds(pack: number, piece: number, mask: number): boolean {
    return ((this.have.get(pack)?.[piece] ?? 0) & mask) === mask;
  }

  /** Writes chunks one after the other, and then calls `written`. */
  write(bytes: number, written: () => void): void {
    const { diskWriteBytesPerSecond } = this.host;
    if (diskWriteBytesPerSecond === Infinity) return written();
    const life = this.#life;
    this.#diskFreeAtMs = Math.max(this.nowMs, this.#diskFreeAtMs) + (1000 * bytes) / diskWriteBytesPerSecond;
    this.world.queue.at(this.#diskFreeAtMs, () => {
      if (this.#life === life) written();
    });
  }

  /** `isGood`: the hashes of the chunks are right. */
  becomePresent(pack: number, piece: number, mask: number, isGood: boolean = true): void {
    const masks = this.masksOf(pack);
    this.#noteContent(pack, piece, mask & ~(masks[piece] ?? 0), isGood);
    masks[piece] = (masks[piece] ?? 0) | mask;
    let present = this.#present.get(pack);
    if (!present) this.#present.set(pack, (present = new Float64Array(masks.length).fill(-Infinity)));
    present[piece] = this.nowMs;
    this.handle({ kind: 'present', pack: this.packId(pack), piece, mask });
    this.board.changed(pack, piece);
  }

  /** Whether the chunks have the right hashes. */
  isGood(pack: number, piece: number, mask: number): boolean {
    return ((this.#bad.get(pack)?.[piece] ?? 0) & mask) === 0;
  }

  /** Records bad chunks, because the node passes them on to others. */
  #noteContent(pack: number, piece: number, mask: number, isGood: boolean): void {
    const { invariants, packs } = this.world;
    const descriptor = packs.at(pack);
    for (let bit = 0; !isGood && mask >> bit !== 0; bit += 1) {
      if (((mask >> bit) & 1) === 0) continue;
      invariants.badChunkAccepted(this.nowMs, this.endpoint, pack, piece * descriptor.chunksPerPiece + bit);
    }
    if (isGood && this.#bad.size === 0) return;
    const bad = this.#bad.get(pack) ?? emptyMasks(descriptor.pieceCount);
    bad[piece] = ((bad[piece] ?? 0) & ~mask) | (isGood ? 0 : mask);
    this.#bad.set(pack, bad);
  }

  packId(pack: number): PackId {
    return this.world.packs.at(pack).id;
  }

  /** When chunks of the piece last became present. -Infinity: before the storm. */
  presentSinceMs(pack: number, piece: number): number {
    return this.#present.get(pack)?.[piece] ?? -Infinity;
  }

  /** When it connected to the other one. -Infinity: before the storm. */
  metMs(other: number): number {
    return this.#met.get(other) ?? -Infinity;
  }

  /** Whether the host is in the same zone, and there are several zones. */
  isNear(other: number): boolean {
    return this.world.storm.zones.length > 1 && this.world.storm.hosts[other]?.zone === this.host.zone;
  }

  meet(other: number, role: Role): void {
    if (this.connections.has(other) || this.banned.has(other)) return;
    this.connections.add(other);
    if (this.nowMs > 0) this.#met.set(other, this.nowMs);
    this.handle({ kind: 'peerJoined', peer: peerOf(other), role, isNear: role === 'node' && this.isNear(other) });
  }

  part(other: number): void {
    if (!this.connections.delete(other)) return;
    this.board.forget(other);
    this.sender.peerGone(other);
    this.handle({ kind: 'peerLeft', peer: peerOf(other) });
  }

  #perform(action: FetchAction): void {
    if (this.world.trace !== undefined) this.#trace(this.world.trace, action);
    switch (action.kind) {
      case 'request':
      case 'ask':
      case 'readLastResort':
      case 'cancel':
        return this.receiver.perform(action);
      case 'originDemand':
        return this.budget.demand(action.wantsReads, action.heldReads);
      case 'seek':
        return this.world.gossip.seek(this, action.pack, action.piece);
      case 'ban': {
        const other = endpointOf(action.peer);
        this.world.counts.bans += 1;
        this.banned.add(other);
        this.part(other);
        this.world.nodes[other]?.part(this.endpoint);
        return;
      }
      case 'done':
      case 'noSource':
        return this.unshelver.ended(action);
    }
  }

  #trace(trace: TraceSink, action: FetchAction): void {
    const mark = (name: string, facts: TraceFacts): void =>
      trace.mark(this.nowMs, this.endpoint, 'decision', name, facts);
    if (action.kind === 'ban') mark('ban', { peer: action.peer, why: action.reason });
    else if (action.kind === 'request' && action.isHedge) {
      const { peer, piece } = action;
      mark('hedge', { peer, pack: this.world.packs.indexOf(action.pack), piece });
    }
  }

  /** Keeps an earlier timer, because it asks the scheduler again when it fires. */
  #arm(): void {
    const wakeAtMs = this.scheduler.wakeAtMs();
    if (wakeAtMs === undefined || wakeAtMs >= this.#timerAtMs) return;
    const { queue } = this.world;
    queue.cancel(this.#timer);
    this.#timerAtMs = Math.max(wakeAtMs, this.nowMs + 1);
    this.#timer = queue.at(this.#timerAtMs, () => this.#wake());
  }

  #wake(): void {
    this.#timer = undefined;
    const dueMs = this.#timerAtMs;
    this.#timerAtMs = Infinity;
    if (!this.isAlive || this.world.wire.isStalled(this.endpoint)) return;
    const wakeAtMs = this.scheduler.wakeAtMs();
    if (wakeAtMs === undefined) return;
    const lateMs = this.nowMs - dueMs;
    if (lateMs > HELD_UP_MS) this.handle({ kind: 'heldUp', ms: lateMs });
    else if (wakeAtMs <= this.nowMs) this.handle({ kind: 'tick' });
    this.#arm();
  }

  /** Handles late events after a stall. None of them was lost. */
  resume(stalledMs: number): void {
    // The budget comes first, as in the daemon: reads without a lease are not waited for.
    if (this.isAlive) this.budget.resume();
    if (this.isAlive) this.handle(stalledMs > HELD_UP_MS ? { kind: 'heldUp', ms: stalledMs } : { kind: 'tick' });
  }

  die(): void {
    this.isAlive = false;
    this.isJoined = false;
    this.#life += 1;
    this.world.queue.cancel(this.#timer);
    this.#timer = undefined;
    this.#timerAtMs = Infinity;
    this.receiver.die();
    this.unshelver.die();
    this.sender.die();
    this.board.die();
    this.budget.die();
    this.connections.clear();
  }

  /** Starts a new process with the data on the disk. */
  restart(): void {
    this.isAlive = true;
    this.startedAtMs = this.nowMs;
    this.banned.clear();
    this.#diskFreeAtMs = 0;
    this.scheduler = createFetchScheduler({ self: this.peer, random: this.random, pace: this.pace });
    this.sender = createSender(this);
    this.receiver = createReceiver(this);
    this.board = createHaveBoard(this);
    this.budget = this.#createBudget(budgetDefaults.joinMs);
  }

  #createBudget(joinMs: number): SimBudget {
    const onAllowance = (allowance: OriginAllowance): void => this.handle({ kind: 'originAllowance', ...allowance });
    return createSimBudget(this.world, { endpoint: this.endpoint, isSeeder: false, joinMs, onAllowance });
  }
}

export function peerOf(endpoint: number): PeerId {
  return `peer-${String(endpoint).padStart(5, '0')}` as PeerId;
}

export function endpointOf(peer: PeerId): number {
  return Number(peer.slice(5));
}
