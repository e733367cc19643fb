/**
 * Limits shared by all transfer threads. The first thread owns them, and the others access them through a message port.
 * They do not live on the main thread, whose pauses would stall every rate-limited stream.
 */
import type { MessagePort } from 'node:worker_threads';
import type { PeerId } from '@quarry/content';
import { createRequestLimit } from '@quarry/network/messages';
import type { HandshakeQueue } from '@quarry/network/messages';
import { abortable, createRateLimit } from '@quarry/runtime';
import type { Clock, RateLimit } from '@quarry/runtime';
import type { TransferRates } from '../transfer-service.ts';

export type ByteLimit = Pick<RateLimit, 'slice' | 'take' | 'bytesPerSecond'>;

export interface HostLimits {
  readonly upload: ByteLimit;
  readonly download: ByteLimit;
  /** Must be called on every thread. */
  setRates(rates: TransferRates): void;
  admitsProbe(peer: PeerId): Promise<boolean>;
  /** See `HandshakeQueue`. */
  noteCertified(address: string, peer: PeerId): void;
}

export interface OwnLimits extends HostLimits {
  /** Serves calls from another thread until the port closes. */
  serve(port: MessagePort): void;
  /** Whether any other thread is connected. */
  isShared(): boolean;
}

type Direction = 'upload' | 'download';
type Turn = { readonly isUrgent: boolean | undefined; readonly owner: string | undefined };
type LimitRequest =
  | { readonly kind: 'take'; readonly direction: Direction; readonly bytes: number; readonly turn: Turn }
  | { readonly kind: 'probe'; readonly peer: PeerId };
type Call =
  | (LimitRequest & { readonly id: number })
  | { readonly kind: 'cancel'; readonly id: number }
  | { readonly kind: 'certified'; readonly address: string; readonly peer: PeerId };
/**
 * For `take`, `value` is the number of extra bytes that the thread can transfer without another call. For `probe`, it
 * is 1 if the probe is allowed.
 */
type Reply = { readonly id: number; readonly value: number };

/** Probes bypass the upload limits, so they have their own per-peer rate limit. */
const PROBES = { burst: 128, perSecond: 4 };
/**
 * Maximum number of bytes that the first thread grants to another thread in advance. The advance is also capped at one
 * slice of the rate limit.
 */
const MAX_SPARE_BYTES = 4 * 2 ** 20;

export function createOwnLimits(
  clock: Clock,
  rates: TransferRates,
  handshakes: Pick<HandshakeQueue, 'noteCertified'>,
): OwnLimits {
  const { limits, setRates } = createRateLimits(clock, rates);
  const admitsProbe = createRequestLimit(clock, PROBES);
  const ports = new Set<MessagePort>();

  const serveCall = async (request: LimitRequest, signal: AbortSignal): Promise<number> => {
    if (request.kind === 'probe') return Number(admitsProbe(request.peer));
    const limit = limits[request.direction];
    await limit.take(request.bytes, { ...request.turn, signal });
    // `tryTake` fails while any stream is waiting for the limit, so a thread cannot use spare bytes to jump the queue.
    const spareBytes = limit.slice(MAX_SPARE_BYTES);
    return limit.bytesPerSecond < Infinity && limit.tryTake(spareBytes) ? spareBytes : 0;
  };
  const serve = (port: MessagePort): void => {
    const waiting = new Map<number, AbortController>();
    ports.add(port);
    port.on('message', (call: Call) => {
      if (call.kind === 'certified') return handshakes.noteCertified(call.address, call.peer);
      if (call.kind === 'cancel') return waiting.get(call.id)?.abort();
      const { id } = call;
      const cancelled = new AbortController();
      waiting.set(id, cancelled);
      void serveCall(call, cancelled.signal)
        .then((value) => port.postMessage({ id, value } satisfies Reply))
        .catch(() => {}) // the caller canceled the call
        .finally(() => waiting.delete(id));
    });
    port.once('close', () => {
      ports.delete(port);
      for (const cancelled of waiting.values()) cancelled.abort();
    });
  };

  return {
    ...limits,
    setRates,
    admitsProbe: async (peer) => admitsProbe(peer),
    noteCertified: (address, peer) => handshakes.noteCertified(address, peer),
    serve,
    isShared: () => ports.size > 0,
  };
}

/** `port` connects to `OwnLimits.serve`. If the first thread exits, calls block until this thread is stopped. */
export function createRemoteLimits(clock: Clock, rates: TransferRates, port: MessagePort): HostLimits {
  // The local limits are used only for their rates and slice sizes.
  const { limits, setRates } = createRateLimits(clock, rates);
  const spareBytes = { upload: 0, download: 0 };
  const waiting = new Map<number, (value: number) => void>();
  const post = (call: Call): void => port.postMessage(call);
  let lastId = 0;

  port.on('message', ({ id, value }: Reply) => {
    waiting.get(id)?.(value);
    waiting.delete(id);
  });
  const callFirstThread = (request: LimitRequest, signal?: AbortSignal): Promise<number> =>
    abortable<number>(signal, (resolve) => {
      const id = (lastId += 1);
      waiting.set(id, resolve);
      post({ ...request, id });
      return () => {
        waiting.delete(id);
        post({ kind: 'cancel', id });
      };
    });
  const limitOf = (direction: Direction): ByteLimit => ({
    slice: (bytes) => limits[direction].slice(bytes),
    take(bytes, { signal, isUrgent, owner } = {}) {
      if (limits[direction].bytesPerSecond === Infinity) return undefined;
      if (spareBytes[direction] >= bytes) {
        spareBytes[direction] -= bytes;
        return undefined;
      }
      return callFirstThread({ kind: 'take', direction, bytes, turn: { isUrgent, owner } }, signal).then((spare) => {
        spareBytes[direction] += spare;
      });
    },
    get bytesPerSecond() {
      return limits[direction].bytesPerSecond;
    },
  });

  return {
    upload: limitOf('upload'),
    download: limitOf('download'),
    setRates(next) {
      setRates(next);
      spareBytes.upload = 0;
      spareBytes.download = 0;
    },
    admitsProbe: async (peer) => (await callFirstThread({ kind: 'probe', peer })) > 0,
    noteCertified: (address, peer) => post({ kind: 'certified', address, peer }),
  };
}

function createRateLimits(clock: Clock, rates: TransferRates) {
  const upload = createRateLimit(clock, rates.uploadBytesPerSecond);
  const download = createRateLimit(clock, rates.downloadBytesPerSecond);
  const setRates = (next: TransferRates): void => {
    upload.setRate(next.uploadBytesPerSecond);
    download.setRate(next.downloadBytesPerSecond);
  };
  return { limits: { upload, download }, setRates };
}
