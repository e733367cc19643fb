import type { SchedulerPeer } from './scheduler-peer.ts';
import type { WantedPack } from './wanted-pack.ts';

/** Chunks on their way to this node: requested from a peer, given by a seeder, or read from the origin. */
export interface Flight {
  readonly request: number;
  /** `lastResort`: read from the origin, and being written. Until it has arrived it belongs to a RunFlight. */
  readonly source: 'peer' | 'seeder' | 'lastResort';
  /** Undefined if it came from the origin. */
  readonly peer: SchedulerPeer | undefined;
  readonly pack: WantedPack;
  readonly piece: number;
  readonly mask: number;
  startedAtMs: number;
  progressAtMs: number;
  /** The longest time without progress so far. */
  longestGapMs: number;
  /** The other request for the same chunks, if there are two. */
  twin: Flight | undefined;
  isHedge: boolean;
  /** Time of the next search for a second source, if none was found. */
  hedgeNotBeforeMs: number;
  /** Sent to a parked peer. It takes no place in the window, and its chunks stay open for other sources. */
  isProbe: boolean;
  /** The request is overdue, so other sources may deliver the chunks. The peer does not count as their holder. */
  isReopened: boolean;
  /** Arrived and verified. It is being written. */
  isLanding: boolean;
}

/** A piece of a run. Its request number is used once it has arrived. */
export interface RunPiece {
  readonly request: number;
  readonly piece: number;
  readonly mask: number;
}

/** Consecutive pieces that one read from the origin delivers. */
export interface RunFlight {
  readonly request: number;
  readonly pack: WantedPack;
  readonly run: number;
  /** Pieces that have not arrived yet, by request number. */
  readonly left: Map<number, RunPiece>;
  readonly startedAtMs: number;
  /** Arrival time of the last piece, or the start of the run. */
  pieceAtMs: number;
  progressAtMs: number;
}

/**
 * All flights of a node. Also updates `flying` of each pack. The table holds at most a few times the window, so that
 * loops over it are cheap.
 */
export interface FlightTable {
  readonly all: ReadonlyMap<number, Flight>;
  /** Places of the window in use. Two requests for the same chunks take one. */
  readonly windowUsed: number;
  readonly landing: number;
  /** Changes when a request begins or ends, because places may have become free. */
  readonly version: number;
  readonly runs: ReadonlyMap<number, RunFlight>;
  add(flight: Flight): void;
  /** Turns a request into a probe. */
  release(flight: Flight): void;
  remove(flight: Flight): void;
  /** The piece has arrived. This frees its place in the window, but its chunks stay reserved until they are written. */
  land(flight: Flight): void;
  addRun(run: RunFlight): void;
  /** Removes a run. Pieces that have not arrived can be requested again. */
  removeRun(run: RunFlight): void;
  /** Finds a run by its own number or by that of one of its pieces. */
  findRun(request: number): RunFlight | undefined;
  /** A piece of the run has arrived. The last one ends the run. */
  landRunPiece(run: RunFlight, piece: RunPiece, nowMs: number): void;
}

export function createFlightTable(): FlightTable {
  const all = new Map<number, Flight>();
  let windowUsed = 0;
  let landing = 0;
  const runs = new Map<number, RunFlight>();
  let version = 0;
  const countOut = (flight: Flight, step: 1 | -1): void => {
    version += 1;
    if (flight.isLanding) landing += step;
    else if (flight.source === 'peer') {
      if (!flight.isHedge && !flight.isProbe) windowUsed += step;
      if (flight.peer) flight.peer.outstanding += step;
    }
  };
  const refreshFlying = (pack: WantedPack, piece: number): void => {
    let mask = 0;
    for (const flight of all.values()) {
      if (flight.pack === pack && flight.piece === piece && (!flight.isProbe || flight.isLanding)) mask |= flight.mask;
    }
    for (const run of runs.values()) {
      if (run.pack !== pack) continue;
      for (const one of run.left.values()) if (one.piece === piece) mask |= one.mask;
    }
    if (mask !== pack.flying[piece]) pack.setFlying(piece, mask);
  };
  const untwin = (flight: Flight): void => {
    const { twin } = flight;
    if (!twin) return;
    flight.twin = undefined;
    twin.twin = undefined;
    if (!twin.isHedge || twin.isLanding) return;
    twin.isHedge = false; // The other request takes over the place in the window.
    windowUsed += 1;
  };
  return {
    all,
    get windowUsed() {
      return windowUsed;
    },
    get landing() {
      return landing;
    },
    get version() {
      return version;
    },
    runs,
    add(flight) {
      all.set(flight.request, flight);
      countOut(flight, 1);
      refreshFlying(flight.pack, flight.piece);
    },
    remove(flight) {
      if (!all.delete(flight.request)) return;
      countOut(flight, -1);
      untwin(flight);
      refreshFlying(flight.pack, flight.piece);
    },
    release(flight) {
      untwin(flight);
      countOut(flight, -1);
      flight.isHedge = false;
      flight.isProbe = true;
      countOut(flight, 1);
      refreshFlying(flight.pack, flight.piece);
    },
    land(flight) {
      countOut(flight, -1);
      untwin(flight);
      flight.isLanding = true;
      landing += 1;
      if (flight.isProbe) refreshFlying(flight.pack, flight.piece);
    },
    addRun(run) {
      runs.set(run.request, run);
      for (const { piece } of run.left.values()) refreshFlying(run.pack, piece);
    },
    removeRun(run) {
      if (!runs.delete(run.request)) return;
      for (const { piece } of run.left.values()) refreshFlying(run.pack, piece);
    },
    findRun(request) {
      for (const run of runs.values()) if (run.request === request || run.left.has(request)) return run;
      return undefined;
    },
    landRunPiece(run, { request, piece, mask }, nowMs) {
      run.left.delete(request);
      if (run.left.size === 0) runs.delete(run.request);
      all.set(request, {
        request,
        source: 'lastResort',
        peer: undefined,
        pack: run.pack,
        piece,
        mask,
        startedAtMs: run.startedAtMs,
        progressAtMs: nowMs,
        longestGapMs: 0,
        twin: undefined,
        isHedge: false,
        hedgeNotBeforeMs: 0,
        isProbe: false,
        isReopened: false,
        isLanding: true,
      });
      landing += 1;
    },
  };
}
