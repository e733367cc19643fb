import type { PeerId } from '@quarry/content';
import type { Clock } from '@quarry/runtime';
import { createStallWatch } from '@quarry/runtime';
import type { Answer, AnswerBuffers, PacedAnswer, RequestOptions } from '../../src/ports/network.ts';
import { SwarmError } from '../../src/swarm-error.ts';
import type { HubInside, MemoryNetwork } from './memory-network.ts';

/** Maximum number of slices between sender and receiver, as in the buffers of a socket. */
const MAX_ON_THE_WAY = 4;

export interface TransferPath {
  /** The buffer for the answer. It is not changed after the signal has aborted. */
  readonly into?: Uint8Array | undefined;
  readonly pace?: AnswerBuffers['pace'];
  readonly up: MemoryLink;
  readonly down: MemoryLink;
  readonly sliceBytes: number;
  readonly signal: AbortSignal;
  readonly onProgress: (receivedBytes: number) => void;
}

/** Sends an answer over the uplink of one node and the downlink of another. Resolves to the received bytes. */
export async function carry(answer: Answer, path: TransferPath): Promise<Uint8Array> {
  const paced = pacedOf(answer);
  let hasEnded = false;
  const end = (isWhole: boolean): void => {
    if (hasEnded) return;
    hasEnded = true;
    paced.onEnd?.(isWhole);
    paced.release?.(paced.body); // The sent data was copied.
  };
  try {
    return await carryParts(paced, path, () => end(true));
  } finally {
    end(false);
  }
}

function pacedOf(answer: Answer): PacedAnswer {
  return answer instanceof Uint8Array ? { head: new Uint8Array(0), body: answer } : answer;
}

async function* partsOf({ head, body, pace }: PacedAnswer): AsyncGenerator<Uint8Array> {
  if (body.length === 0) yield head;
  for (let at = 0; at < body.length; ) {
    const end = pace ? at + (await Promise.try(pace, body.length - at).catch(cancelled)) : body.length;
    if (at === 0) yield head;
    yield body.subarray(at, end);
    at = end;
  }
}

/** Calls `onSent` when the last slice has left the sender. */
async function carryParts(answer: PacedAnswer, path: TransferPath, onSent: () => void): Promise<Uint8Array> {
  const bytes = path.into ?? new Uint8Array(answer.head.length + answer.body.length);
  const arrivals: Promise<void>[] = [];
  let received = 0;
  let at = 0;
  for await (const part of partsOf(answer)) {
    for (let from = 0; from < part.length; ) {
      const most = Math.min(path.sliceBytes, part.length - from);
      const slice = part.subarray(from, from + Math.min(most, (await path.pace?.(most, path)) ?? most));
      from += slice.length;
      path.signal.throwIfAborted();
      await new Promise<void>((resolve) => path.up.pass(slice.length, resolve));
      path.signal.throwIfAborted();
      bytes.set(slice, at);
      at += slice.length;
      arrivals.push(
        new Promise((resolve) =>
          path.down.pass(slice.length, () => {
            received += slice.length;
            if (!path.signal.aborted) path.onProgress(received);
            resolve();
          }),
        ),
      );
      if (arrivals.length >= MAX_ON_THE_WAY) await arrivals[arrivals.length - MAX_ON_THE_WAY];
    }
  }
  onSent();
  await Promise.all(arrivals);
  path.signal.throwIfAborted();
  return bytes;
}

function cancelled(cause: unknown): never {
  throw new SwarmError('SWARM_UNREACHABLE', 'the peer cancelled its answer', { cause, canRetry: true });
}

/**
 * One direction of a node's link. It sends one slice after the other, so flows that send small slices share it evenly.
 */
export interface MemoryLink {
  /** Calls `done` when `bytes` have passed. */
  pass(bytes: number, done: () => void): void;
  setRate(bytesPerSecond: number): void;
  readonly passedBytes: number;
}

export function createMemoryLink(clock: Clock, bytesPerSecond: number): MemoryLink {
  const queue: { readonly bytes: number; readonly done: () => void }[] = [];
  let rate = bytesPerSecond;
  let passedBytes = 0;
  /** Time at which the first slice in the queue began. Exact, so that rounding errors of timers do not add up. */
  let freeAtMs = 0;

  /** Only the first slice in the queue has a timer. */
  const passNext = (): void => {
    const head = queue[0];
    if (!head) return;
    freeAtMs += (head.bytes / rate) * 1000;
    clock.after(freeAtMs - clock.now(), () => {
      queue.shift();
      passNext();
      head.done();
    });
  };
  return {
    pass(bytes, done) {
      passedBytes += bytes;
      if (rate === Infinity && queue.length === 0) return done();
      queue.push({ bytes, done });
      if (queue.length > 1) return;
      freeAtMs = Math.max(freeAtMs, clock.now());
      passNext();
    },
    setRate(next) {
      rate = next;
    },
    get passedBytes() {
      return passedBytes;
    },
  };
}

/** Sends a request, and resolves to the answer. Takes as long as the delays and links of the hub require. */
export async function exchangeOver(
  route: {
    readonly hub: HubInside;
    readonly self: PeerId;
    readonly up: MemoryLink;
    readonly down: MemoryLink;
    readonly other: MemoryNetwork;
    /** Aborts when the connection ends. */
    readonly connection: AbortSignal;
  },
  { protocol, bytes }: { readonly protocol: string; readonly bytes: Uint8Array },
  { signal, maxBytes, idleTimeoutMs, buffers, onProgress }: RequestOptions,
): Promise<Uint8Array> {
  const { hub, self, up, down, other, connection } = route;
  const { clock } = hub;
  const peer = other.peerId;
  const isStill = (): boolean => isStalled(hub, self, peer);
  const idle = new AbortController();
  const ending = AbortSignal.any([connection, idle.signal, ...(signal ? [signal] : [])]);
  const onStall = (): void => idle.abort(new SwarmError('SWARM_STALLED', 'nothing moved between us and the peer'));
  const watch = idleTimeoutMs === undefined ? undefined : createStallWatch(clock, idleTimeoutMs, onStall);
  watch?.expect();
  let taken: Uint8Array | undefined;
  const exchange = async (): Promise<Uint8Array> => {
    await clock.sleep(hub.delayMs(), { signal: ending });
    if (isStill()) await FOREVER;
    up.pass(bytes.length, () => {});
    const answer = await other.wire.serve(protocol, { peer: self, bytes, signal: ending }).catch((cause: unknown) => {
      throw cause instanceof SwarmError && cause.code === 'SWARM_REFUSED' ? cause : unreachable(peer);
    });
    const { head, body } = pacedOf(answer);
    const byteLength = head.length + body.length;
    if (byteLength > maxBytes) {
      throw new SwarmError('SWARM_TOO_LARGE', `the answer has ${byteLength} bytes, over ${maxBytes}`);
    }
    await clock.sleep(hub.delayMs(), { signal: ending });
    const into = await buffers?.take(byteLength, { signal: ending });
    if (ending.aborted && into) buffers?.give(into);
    ending.throwIfAborted();
    taken = into;
    return carry(answer, {
      into,
      pace: buffers?.pace,
      up: other.up,
      down,
      sliceBytes: hub.options.sliceBytes,
      signal: ending,
      onProgress: (receivedBytes) => {
        if (isStill()) return;
        watch?.touch();
        onProgress?.(receivedBytes);
      },
    }).then((whole) => (isStill() ? FOREVER : whole));
  };
  try {
    return await waitFor(exchange(), ending);
  } catch (error) {
    if (taken) buffers?.give(taken);
    throw error;
  } finally {
    watch?.stop();
  }
}

export const FOREVER: Promise<never> = new Promise(() => {});

/** Whether nothing moves between two nodes. */
export function isStalled({ stalled }: HubInside, one: PeerId, other: PeerId): boolean {
  return stalled.has(one) || stalled.has(other);
}

export function unreachable(peer: PeerId): SwarmError {
  return new SwarmError('SWARM_UNREACHABLE', 'there is no connection to the peer', {
    details: { peer },
    canRetry: true,
  });
}

/** Resolves or rejects with `work`, or rejects with the signal's reason as soon as it aborts. */
export function waitFor<T>(work: Promise<T>, signal: AbortSignal | undefined): Promise<T> {
  if (!signal) return work;
  return new Promise((resolve, reject) => {
    const onAbort = (): void => reject(signal.reason);
    if (signal.aborted) return onAbort();
    signal.addEventListener('abort', onAbort, { once: true });
    work.then(resolve, reject).finally(() => signal.removeEventListener('abort', onAbort));
  });
}
