import { Readable } from 'node:stream';
import type { ByteRange } from '@quarry/content';
import type { Abortable } from '@quarry/runtime';
import { Backlog } from '../backlog.ts';
import type { Exchange, HandlerDeps } from '../exchange.ts';
import { requestFromGlance } from '../forward.ts';
import type { UpstreamAnswer } from '../glance/upstream-messages.ts';
import { tokenExpires } from '../token-expiry.ts';

/**
 * Glance checks a token only when a request begins, but a long download may need Glance after its token has expired. So
 * the client's request is sent to Glance shortly before that. uWSGI closes a connection that is not read, so the gateway
 * reads this answer slowly into temporary files.
 */
export interface ReservedAnswer {
  /**
   * Hands over the answer, if there is one that contains `range` of the image; the caller ends it. `skipBytes`: how
   * much of its body lies before that range.
   */
  take(range: ByteRange): Promise<{ readonly answer: UpstreamAnswer; readonly skipBytes: number } | undefined>;
  /** Glance sends the rest of the download. A reserved answer that is open would hold a second worker, so it ends. */
  noteOwnAnswer(answer: UpstreamAnswer): void;
  /** Ends the request, unless its answer was taken. */
  close(): void;
}

/** The part of the image that the client asked for. */
export interface ReservedDownload extends ByteRange {
  /** Whether an answer is the download that Glance has allowed. */
  readonly isExpected: (answer: UpstreamAnswer) => boolean;
}

/** The reading pauses at this size in memory, if the temporary files have no room. */
const MAX_MEMORY_BYTES = 4 * 2 ** 20;
const BLOCK_BYTES = 2 ** 20;

export function reserveAnswer(deps: HandlerDeps, exchange: Exchange, download: ReservedDownload): ReservedAnswer {
  const closing = new AbortController();
  const taking = new AbortController();
  const signal = AbortSignal.any([exchange.signal, closing.signal]);
  const backlog = new Backlog({ spool: deps.overflow, onDone() {} });
  let requesting: Promise<UpstreamAnswer | undefined> | undefined;
  /** Resolves to whether the answer of `noteOwnAnswer` was read to its end. */
  let ownAnswer: Promise<boolean> | undefined;
  const close = (): void => {
    if (taking.signal.aborted) return;
    closing.abort(new Error('the download has ended'));
    void reserving.then(() => backlog.clear());
  };

  const request = async (): Promise<UpstreamAnswer | undefined> => {
    // Not as a request for data: the buffers of such an answer are reused.
    const answer = await requestFromGlance(deps, { ...exchange, signal });
    if (download.isExpected(answer)) return answer;
    answer.body.destroy();
    return undefined;
  };
  const reserve = async (): Promise<UpstreamAnswer | undefined> => {
    await tokenExpires(deps, exchange.request.rawHeaders, { signal });
    if (await ownAnswer) return undefined;
    signal.throwIfAborted();
    requesting = request();
    const answer = await requesting;
    if (answer) await readSlowly(deps, answer.body, backlog, { signal: AbortSignal.any([signal, taking.signal]) });
    return answer;
  };
  // Without a reserved answer, the download can still try its token later.
  const reserving = reserve().catch(() => void requesting?.then((answer) => answer?.body.destroy(), close));

  return {
    async take({ offset, length }) {
      const skipBytes = offset - download.offset;
      if (!requesting || taking.signal.aborted || signal.aborted) return undefined;
      if (skipBytes < 0 || skipBytes + length > download.length) return undefined;
      taking.abort(new Error('the answer is used'));
      const answer = await reserving;
      if (!answer) {
        backlog.clear();
        return undefined;
      }
      const body = Readable.from(replay(backlog, answer.body));
      body.once('close', () => {
        answer.body.destroy();
        backlog.clear();
      });
      return { answer: { ...answer, body }, skipBytes };
    },
    noteOwnAnswer({ body }) {
      if (requesting) close();
      ownAnswer = new Promise((resolve) => body.once('close', () => resolve(body.readableEnded)));
    },
    close,
  };
}

/**
 * Moves `reserveBytesPerSecond` from the body into the backlog. Resolves when the signal aborts or the body has closed.
 * @throws GatewayError GATEWAY_NO_SPOOL
 */
async function readSlowly(
  { clock, tuning }: Pick<HandlerDeps, 'clock' | 'tuning'>,
  body: Readable,
  backlog: Backlog,
  { signal }: Abortable,
): Promise<void> {
  while (!body.destroyed && !signal.aborted) {
    const hasSpace = backlog.memoryBytes < MAX_MEMORY_BYTES || (await backlog.spill(MAX_MEMORY_BYTES));
    const bytes = hasSpace ? (body.read() as Buffer | null) : null;
    if (bytes) backlog.push(bytes);
    const pauseMs = (1000 * (bytes?.length ?? BLOCK_BYTES / 16)) / tuning.reserveBytesPerSecond;
    await clock.sleep(pauseMs, { signal }).catch(() => {}); // the loop looks at the signal
  }
}

async function* replay(backlog: Backlog, rest: Readable): AsyncGenerator<Uint8Array> {
  while (backlog.canTake) {
    const block = Buffer.allocUnsafe(BLOCK_BYTES);
    yield block.subarray(0, await backlog.take(block));
  }
  if (!rest.readableEnded) yield* rest;
}
