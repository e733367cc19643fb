import { Readable } from 'node:stream';
import type { ByteRange } from '@quarry/content';
import type { Abortable } from '@quarry/runtime';
import { Backlog } from '../backlog.ts';
import type { Exchange, HandlerDeps } from '../exchange.ts';
import { requestFromGlance } from '../forward.ts';
import type { UpstreamResponse } from '../glance/upstream-messages.ts';
import { tokenExpires } from '../token-expiry.ts';

/**
 * A fallback response for a download that outlives its token. Glance validates a token only at the start of a request,
 * so the gateway sends the client's request to Glance shortly before its last usable token expires, in case the download
 * needs Glance's data later. Because uWSGI closes connections that are not being read, the gateway slowly reads the
 * response into temporary files.
 */
export interface ReservedResponse {
  /** Returns the reserved response if there is one and it covers `range`. The caller must then close it. */
  take(range: ByteRange): Promise<UpstreamResponse | undefined>;
  /**
   * Reports that another Glance response is delivering the rest of the download. An open reserved response is then
   * closed, because it would occupy a second Glance worker.
   */
  noteOwnResponse(answer: UpstreamResponse): void;
  /** Cancels the reserved request, unless `take` has already claimed its response. */
  close(): void;
}

/** The byte range of the image that the client requested. */
export interface ReservedDownload extends ByteRange {
  /** Whether a response matches the download that Glance authorized. */
  readonly isExpected: (answer: UpstreamResponse) => boolean;
}

/** If the spool is full, reading pauses once this many bytes are buffered in memory. */
const MAX_MEMORY_BYTES = 4 * 2 ** 20;
const BLOCK_BYTES = 2 ** 20;

export function reserveResponse(deps: HandlerDeps, exchange: Exchange, download: ReservedDownload): ReservedResponse {
  const closing = new AbortController();
  const taking = new AbortController();
  const signal = AbortSignal.any([exchange.signal, closing.signal]);
  const backlog = new Backlog({ spool: deps.overflow, onDone() {} });
  let requesting: Promise<UpstreamResponse | undefined> | undefined;
  /** Resolves to true if the response passed to `noteOwnResponse` was read to the end. */
  let ownResponse: Promise<boolean> | undefined;
  const close = (): void => {
    if (taking.signal.aborted) return;
    closing.abort(new Error('the download has ended'));
    void reserving.then(() => backlog.clear());
  };

  const request = async (): Promise<UpstreamResponse | undefined> => {
    // Do not set `data`, because that path reuses its buffers and the backlog needs to retain them.
    const answer = await requestFromGlance(deps, { ...exchange, signal });
    if (download.isExpected(answer)) return answer;
    answer.body.destroy();
    return undefined;
  };
  const reserve = async (): Promise<UpstreamResponse | undefined> => {
    await tokenExpires(deps, exchange.request.rawHeaders, { signal });
    if (await ownResponse) return undefined;
    signal.throwIfAborted();
    requesting = request();
    const answer = await requesting;
    if (answer) await readSlowly(deps, answer.body, backlog, { signal: AbortSignal.any([signal, taking.signal]) });
    return answer;
  };
  // A failed reservation is not fatal, because the download can still try its own request to Glance later.
  const reserving = reserve().catch(() => void requesting?.then((answer) => answer?.body.destroy(), close));

  return {
    async take({ offset, length }) {
      if (!requesting || taking.signal.aborted || signal.aborted) return undefined;
      if (offset < download.offset || offset + length > download.offset + download.length) return undefined;
      taking.abort(new Error('the reserved response is now in use'));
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
      return { ...answer, body };
    },
    noteOwnResponse({ body }) {
      if (requesting) close();
      ownResponse = new Promise((resolve) => body.once('close', () => resolve(body.readableEnded)));
    },
    close,
  };
}

/**
 * Moves data from the body to the backlog at `reserveBytesPerSecond`. Resolves when the signal aborts or the body
 * closes.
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
    await clock.sleep(pauseMs, { signal }).catch(() => {}); // the loop condition handles an abort
  }
}

async function* replay(backlog: Backlog, rest: Readable): AsyncGenerator<Uint8Array> {
  while (backlog.canTake) {
    const block = Buffer.allocUnsafe(BLOCK_BYTES);
    yield block.subarray(0, await backlog.take(block));
  }
  if (!rest.readableEnded) yield* rest;
}
