import type { Storm } from '@quarry/scenario';
import type { EventQueue } from '../engine/event-queue.ts';
import type { FlowNetwork } from '../engine/flow-network.ts';
import { tracePlaces } from '../trace.ts';
import type { TraceFacts, TraceSink } from '../trace.ts';
import type { Wire } from './wire.ts';

/** As in the daemon: both sides cancel a transfer without progress after this time. */
const IDLE_TIMEOUT_MS = 10_000;

/** A transfer between two endpoints. It stops while they cannot reach each other, and fails if that takes too long. */
export interface Transfer {
  /** Number of bytes so far. */
  readonly passedBytes: () => number;
  /** Stops the flow for ever, because the receiver has died. */
  readonly freeze: () => void;
  /** Returns the number of transferred bytes. */
  readonly cancel: () => number;
}

export interface TransferOptions {
  /** The transferred piece, for the trace. `pack`: its number in the storm. */
  readonly piece?: { readonly pack: number; readonly piece: number } | undefined;
  /** Called if the transfer fails. Without it, a transfer waits for ever. */
  readonly broken?: (() => void) | undefined;
  /** The limit for each slice. See `pacedTransfers`. */
  readonly gate?: TransferGate | undefined;
}

export interface TransferGate {
  readonly isLimited: boolean;
  /** Calls `taken` when this number of bytes may be sent. Returns a function that cancels the request. */
  take(bytes: number, taken: () => void): () => void;
}

export interface Transfers {
  start(from: number, to: number, bytes: number, done: () => void, options?: TransferOptions): Transfer;
}

interface Running {
  readonly from: number;
  readonly to: number;
  readonly broken: (() => void) | undefined;
  isFrozen: boolean;
  isHeldUp: boolean;
  timer: number | undefined;
}

export function createTransfers(deps: {
  readonly net: FlowNetwork;
  readonly wire: Wire;
  readonly topology: Topology;
  readonly queue: EventQueue;
}): Transfers {
  const { net, wire, topology, queue } = deps;
  const running = new Map<number, Running>();
  /** Ends the transfer unless it continues in time. */
  const watch = (flow: number, one: Running): void => {
    if (!one.broken) return;
    one.timer = queue.at(queue.nowMs + IDLE_TIMEOUT_MS, () => {
      running.delete(flow);
      net.cancel(flow);
      one.broken?.();
    });
  };
  wire.onChange(() => {
    for (const [flow, one] of running) {
      const isHeldUp = wire.isHeldUp(one.from, one.to);
      if (isHeldUp === one.isHeldUp) continue;
      one.isHeldUp = isHeldUp;
      net.setFlowCap(flow, isHeldUp || one.isFrozen ? 0 : Infinity);
      if (isHeldUp) watch(flow, one);
      else queue.cancel(one.timer);
    }
  });
  return {
    start(from, to, bytes, done, { broken } = {}) {
      const one: Running = { from, to, isFrozen: false, isHeldUp: wire.isHeldUp(from, to), broken, timer: undefined };
      const flow = net.start(
        topology.path(from, to),
        bytes,
        () => {
          running.delete(flow);
          queue.cancel(one.timer);
          done();
        },
        one.isHeldUp ? 0 : Infinity,
      );
      running.set(flow, one);
      if (one.isHeldUp) watch(flow, one);
      return {
        passedBytes: () => net.passedBytes(flow),
        freeze() {
          one.isFrozen = true;
          if (!one.isHeldUp) net.setFlowCap(flow, 0);
        },
        cancel() {
          if (!running.delete(flow)) return 0;
          queue.cancel(one.timer);
          return net.cancel(flow);
        },
      };
    },
  };
}

/** Number of bytes between two checks of a limit, as in the daemon. */
export const SLICE_BYTES: number = 64 * 1024;

/** Sends transfers with a limit in slices. Each slice waits for the gate, and for the arrival of the one before it. */
export function pacedTransfers(transfers: Transfers): Transfers {
  return {
    start(from, to, bytes, done, options = {}) {
      const { gate } = options;
      if (!gate?.isLimited) return transfers.start(from, to, bytes, done, options);
      let isFrozen = false;
      let passed = 0;
      let slice: Transfer | undefined;
      let giveUp = (): void => {};
      let isOver = false;
      const next = (): void => {
        const length = Math.min(SLICE_BYTES, bytes - passed);
        if (length <= 0) {
          isOver = true;
          return done();
        }
        giveUp = gate.take(length, () => {
          if (isOver) return;
          const arrived = (): void => {
            passed += length;
            slice = undefined;
            next();
          };
          slice = transfers.start(from, to, length, arrived, { broken });
          if (isFrozen) slice.freeze();
        });
      };
      const broken = (): void => {
        isOver = true;
        options.broken?.();
      };
      const passedBytes = (): number => passed + (slice?.passedBytes() ?? 0);
      next();
      return {
        passedBytes,
        freeze() {
          isFrozen = true;
          slice?.freeze();
        },
        cancel() {
          if (isOver) return 0;
          isOver = true;
          giveUp();
          return passed + (slice?.cancel() ?? 0);
        },
      };
    },
  };
}

/** Adds each transfer to the trace of its receiver, and also of its sender if that is a seeder or the store. */
export function tracedTransfers(
  transfers: Transfers,
  deps: { readonly trace: TraceSink; readonly storm: Storm; readonly now: () => number },
): Transfers {
  const { trace, storm, now } = deps;
  const { names, store } = tracePlaces(storm);
  const sourceOf = (from: number): string => {
    if (from === store) return 'origin';
    return from < storm.hosts.length ? 'peer' : 'seeder';
  };
  return {
    start(from, to, bytes, done, options = {}) {
      const { piece } = options;
      const name = piece === undefined ? 'bytes' : `pack ${piece.pack} piece ${piece.piece}`;
      const source = sourceOf(from);
      const spans = [trace.begin(now(), to, 'receive', name, { from: names[from] ?? from, source, bytes })];
      if (source !== 'peer') {
        const kind = source === 'origin' ? 'originRead' : 'send';
        spans.push(trace.begin(now(), from, kind, name, { to: names[to] ?? to, bytes }));
      }
      const end = (facts?: TraceFacts): void => {
        for (const span of spans) trace.end(now(), span, facts);
      };
      const transfer = transfers.start(
        from,
        to,
        bytes,
        () => {
          end();
          done();
        },
        { ...options, broken: options.broken && (() => (end({ isBroken: true }), options.broken?.())) },
      );
      return {
        ...transfer,
        cancel() {
          const passedBytes = transfer.cancel();
          end({ isCancelled: true, passedBytes: Math.round(passedBytes) });
          return passedBytes;
        },
      };
    },
  };
}

/**
 * The links of the storm in the flow network. Endpoints are numbers: first the hosts, then the seeders, then Glance.
 */
export interface Topology {
  readonly up: readonly number[];
  readonly down: readonly number[];
  readonly origin: number;
  readonly zoneDown: readonly number[];
  /** The endpoint of Glance. */
  readonly store: number;
  /** The links between two endpoints, in order. */
  path(from: number, to: number): readonly number[];
}

export function createTopology(storm: Storm, net: FlowNetwork): Topology {
  const hosts = storm.hosts.length;
  const up = storm.hosts.map((host) => net.addLink(host.upBytesPerSecond));
  const down = storm.hosts.map((host) => net.addLink(host.downBytesPerSecond));
  const origin = net.addLink(storm.origin.bytesPerSecond);
  const zoneUp = storm.zones.map((zone) => net.addLink(zone.upBytesPerSecond));
  const zoneDown = storm.zones.map((zone) => net.addLink(zone.downBytesPerSecond));
  const zoneOf = (endpoint: number): number => storm.hosts[endpoint]?.zone ?? -1;
  const isCrossing = (from: number, to: number): boolean => zoneOf(from) !== zoneOf(to);
  const hasZones = storm.zones.length > 1;
  return {
    up,
    down,
    origin,
    zoneDown,
    store: hosts + storm.origin.seeders,
    path(from, to) {
      const links = [from < hosts ? (up[from] as number) : origin];
      if (hasZones && isCrossing(from, to)) {
        if (from < hosts) links.push(zoneUp[zoneOf(from)] as number);
        if (to < hosts) links.push(zoneDown[zoneOf(to)] as number);
      }
      if (to < hosts) links.push(down[to] as number);
      return links;
    },
  };
}
