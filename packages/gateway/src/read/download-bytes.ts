import { errorCode, isCodedError } from '@quarry/runtime';
import type { HandlerDeps } from '../exchange.ts';
import type { GatewayError } from '../gateway-error.ts';
import type { RawHeaders } from '../headers.ts';
import type { HeldGlanceAnswer } from '../token-expiry.ts';
import {
  checkBlock,
  findSource,
  nextBlock,
  progressOf,
  stalled,
  type ByteSource,
  type WantedBytes,
} from './byte-source.ts';
import { continueFromGlance, glanceSource, isUnauthorized } from './continue-from-glance.ts';
import { createReturnToQuarry, type ReturnToQuarry } from './return-to-quarry.ts';

export interface Download extends WantedBytes {
  /** Path of the client's request. */
  readonly path: string;
  readonly rawHeaders: RawHeaders;
  /** All sources so far. The last one is in use, and `downloadBytes` ends it. */
  readonly sources: ByteSource[];
  /** Glance's answer from before the token expired, if there is one. */
  readonly held?: HeldGlanceAnswer;
  /** Called with the reason why a source failed or could not be opened. */
  readonly onTrouble: (reason: string) => void;
}

/**
 * The remaining bytes of a download, exactly as many as requested. If a source fails, or sends nothing for `switchMs`,
 * another one continues at the same byte, unless the bytes are verified only at the end. While Glance sends, Quarry
 * takes over as soon as it can; if Glance sends nothing for `stallMs`, it is asked again. If no source sends anything
 * for `cutMs`, this rejects and the connection must be cut. `head` is what was read of the first source before.
 * @throws GatewayError GATEWAY_STALLED, or Glance's refusal; the signal's reason; the error of a source that is
 * verified only at the end
 */
export async function* downloadBytes(
  deps: HandlerDeps,
  download: Download,
  head?: Uint8Array,
): AsyncGenerator<Uint8Array, void, undefined> {
  const { clock, numbers } = deps;
  const { length, sources, signal, onTrouble } = download;
  let source: ByteSource | undefined = sources.at(-1);
  let failed: ByteSource['kind'] = 'glance';
  let at = 0;
  let returning: ReturnToQuarry | undefined;

  const next = async (): Promise<Uint8Array> => {
    const patience = createPatience(numbers, clock.now());
    for (;;) {
      const leftMs = patience.leftMs(clock.now());
      if (leftMs <= 0) throw patience.over(clock.now());
      const returned = returning?.take(at);
      if (returned) {
        source?.end(new Error('Quarry sends the rest'));
        source = returned.source;
        sources.push(source);
        returning = undefined;
        return returned.block;
      }
      if (!source) {
        returning?.close();
        returning = undefined;
        source = await nextSource(deps, download, { at, failed, patience });
        if (!source) continue;
      }
      if (source.kind === 'glance') returning ??= createReturnToQuarry(deps, download, () => at);
      const silentMs = source.isProvenLast ? Infinity : numbers[source.kind === 'glance' ? 'stallMs' : 'switchMs'];
      const limitMs = Math.min(silentMs, leftMs);
      const progress = progressOf(source);
      try {
        const block = await nextBlock(source, clock, limitMs, signal);
        checkBlock(block, source.kind, { at, length });
        if (block.value.length > 0) return block.value;
      } catch (error) {
        // A source that made progress was not silent until `limitMs` ago, so another one has time to continue.
        if (progressOf(source) > progress) patience.gotOn(clock.now() - limitMs);
        else if (source.kind === 'glance') patience.glanceFailed(error, clock.now());
        source.end(error);
        signal.throwIfAborted();
        onTrouble(errorCode(error) ?? 'unknown');
        if (source.isProvenLast) throw error;
        failed = source.kind;
        source = undefined;
      }
    }
  };

  try {
    if (head) {
      at = head.length;
      yield head;
    }
    while (at < length) {
      const block = await next();
      at += block.length;
      yield block;
    }
  } finally {
    returning?.close();
    source?.end(new Error('the download has ended'));
  }
}

/**
 * Finds the source that continues at `at`, preferably of the kind that has not just failed. Undefined after a temporary
 * error.
 */
async function nextSource(
  deps: HandlerDeps,
  download: Download,
  now: {
    readonly at: number;
    readonly failed: ByteSource['kind'];
    readonly patience: Patience;
  },
): Promise<ByteSource | undefined> {
  const { clock, numbers } = deps;
  const { sources, onTrouble } = download;
  const { retryMs, switchMs, turnMs } = numbers;
  const wanted = { ...download, offset: download.offset + now.at, length: download.length - now.at };
  const limit = new AbortController();
  const withinPatience = (): (() => void) =>
    clock.after(now.patience.leftMs(clock.now()), () => limit.abort(now.patience.over(clock.now())));
  let queuedAtMs: number | undefined;
  let cancel = withinPatience();
  const onQueue = (): void => {
    queuedAtMs = clock.now();
    cancel();
    cancel = clock.after(turnMs, () => limit.abort(stalled(turnMs)));
  };
  const onTurn = (): void => {
    if (queuedAtMs === undefined) return;
    now.patience.queued(clock.now() - queuedAtMs);
    cancel();
    cancel = withinPatience();
  };
  const signal = AbortSignal.any([download.signal, limit.signal]);
  const whoFirst =
    now.failed === 'quarry' ? { headStartMs: 0, openAfterMs: retryMs } : { headStartMs: switchMs, openAfterMs: 0 };
  try {
    const found = await findSource(deps, { ...wanted, signal }, { ...whoFirst, onRefusal: onTrouble, onQueue });
    onTurn();
    if (found.kind === 'quarry') {
      sources.push(found.source);
      return found.source;
    }
    try {
      const source = await continueFromGlance(deps, { ...wanted, signal }, found.read);
      sources.push(source);
      return source;
    } catch (error) {
      const held = isUnauthorized(error) ? await download.held?.take(wanted.offset) : undefined;
      if (held) {
        const source = glanceSource(held.answer, { ...held, read: found.read, signal: download.signal });
        sources.push(source);
        return source;
      }
      found.read?.release();
      signal.throwIfAborted();
      onTrouble(errorCode(error) ?? 'unknown');
      if (!isCodedError(error) || !error.canRetry) throw error;
      now.patience.glanceFailed(error, clock.now());
      await clock.sleep(retryMs, { signal });
      return undefined;
    }
  } finally {
    cancel();
  }
}

/**
 * How long a download waits for its next bytes: long if a source is silent, because a full link can starve a
 * connection; shorter if Glance fails repeatedly. Pure: the time is passed in.
 */
export interface Patience {
  /** Remaining time to wait. At 0 or less, the download must end. */
  leftMs(nowMs: number): number;
  /** The error for a download whose time has run out. */
  over(nowMs: number): GatewayError;
  /** Records that Glance failed or sent no data. */
  glanceFailed(error: unknown, nowMs: number): void;
  /** Records that data arrived until `untilMs`, whether or not the client has read it. */
  gotOn(untilMs: number): void;
  /** Time spent in the queue for Glance does not count as silence. */
  queued(ms: number): void;
}

/** `cutMs` limits the time without data, and `stallMs` the time in which Glance keeps failing. */
export function createPatience(
  { cutMs, stallMs }: { readonly cutMs: number; readonly stallMs: number },
  nowMs: number,
): Patience {
  let silentSinceMs = nowMs;
  let failingSinceMs = Infinity;
  return {
    leftMs: (now) => Math.min(silentSinceMs + cutMs, failingSinceMs + stallMs) - now,
    over: (now) => stalled(Math.round(now - silentSinceMs)),
    glanceFailed(error, now) {
      failingSinceMs = errorCode(error) === 'GATEWAY_STALLED' ? Infinity : Math.min(failingSinceMs, now);
    },
    gotOn(untilMs) {
      silentSinceMs = Math.max(silentSinceMs, untilMs);
      failingSinceMs = Infinity;
    },
    queued(ms) {
      silentSinceMs += ms;
      failingSinceMs += ms;
    },
  };
}
