import { errorCode } from '@quarry/runtime';
import { hasBody, type Exchange, type Handler, type HandlerDeps } from '../exchange.ts';
import { askGlance, relayAnswer, writeHead, writeHeadOf } from '../forward.ts';
import type { OriginRead } from '../ports/image-service.ts';
import { discardAnswer } from '../relay-body.ts';
import type { HiddenHashes } from '../show-image.ts';
import { showImage, type ShownImage } from '../shown-image.ts';
import type { UpstreamAnswer } from '../upstream.ts';
import { glanceSource, type ByteSource } from './byte-source.ts';
import { isEncoded } from './continue-from-glance.ts';
import { decideByProbe, decideRead, servedHead, type AllowedRead, type ReadRequest } from './decide-read.ts';
import { downloadBytes, type Download } from './download-bytes.ts';
import { findSource } from './find-source.ts';
import { holdAnswer, type HeldAnswer } from './held-answer.ts';
import { checkBlock, nextBlock } from './next-block.ts';
import { probeImage } from './open-allowed-image.ts';
import { seedDownload, type SeededDownload } from './seed-download.ts';
import { serveWithoutHash, type AllowedDownload } from './serve-without-hash.ts';
import { clientRests, countSent, createTally, tell, type Tally } from './tally.ts';
import { withoutSlowClient } from './without-slow-client.ts';
import { writeBody } from './write-body.ts';

/**
 * `GET /v2/images/{id}/file`. Asks Glance each time about the image and whether this caller may read it. The bytes come
 * from Quarry, or from Glance within the budget of the cluster. Unusual requests and images are passed on to Glance.
 */
export function createServeFile(deps: HandlerDeps, hiddenHashes: HiddenHashes): Handler {
  return async (exchange) => {
    const tally = createTally();
    let seeded: SeededDownload | undefined;
    let held: HeldAnswer | undefined;
    try {
      const asked = await askWhetherAllowed(deps, exchange, tally);
      if (asked === 'answered') return;
      held = holdAnswer(deps, exchange, {
        offset: asked.read.range.offset,
        sentBytes: () => tally.sentBytes,
        isExpected: (answer) => isExpected(answer, asked.read),
      });
      const allowed = { ...asked, download: downloadOf(exchange, { ...asked, held }, tally) };
      if (hiddenHashes.take(exchange) && asked.read.range.isWhole)
        await serveWithoutHash(deps, exchange, allowed, tally);
      else seeded = await serveAllowed(deps, exchange, allowed, tally);
    } catch (error) {
      tally.reason = errorCode(error) ?? 'unknown';
      tally.message = error instanceof Error ? error.message : String(error);
      tally.served = 'cut';
      throw error;
    } finally {
      held?.close();
      tell(deps, exchange, tally);
    }
    await seeded?.ended;
  };
}

/** Asks Glance; answers with what it says, unless that is yes. */
async function askWhetherAllowed(
  deps: HandlerDeps,
  exchange: Exchange,
  tally: Tally,
): Promise<{ readonly read: AllowedRead; readonly requestId: string | undefined } | 'answered'> {
  const { request, signal } = exchange;
  const pass = async (reason: string): Promise<'answered'> => {
    tally.reason = reason;
    await passOn(deps, exchange, tally);
    return 'answered';
  };
  const shown = await show(deps, exchange);
  if (shown === undefined) return await pass('odd-record');
  tally.domain = shown.record?.domain ?? 'unknown';
  const step = decideRead(readRequest(exchange), shown, deps.numbers.minImageBytes);
  if (step.kind === 'pass') return await pass(step.reason);

  const asking = { path: request.url ?? '/', rawHeaders: request.rawHeaders, image: step.image };
  const probe = await probeImage(deps, asking, { signal });
  const verdict = decideByProbe(probe.status);
  if (verdict.kind === 'refused') {
    await relayAnswer(deps, exchange, probe);
    return 'answered';
  }
  discardAnswer(probe, deps.numbers.maxDiscardedBytes, { clock: deps.clock, stallMs: deps.numbers.stallMs });
  if (verdict.kind === 'pass') return await pass(verdict.reason);
  exchange.accept();
  return { read: step, requestId: probe.header('x-openstack-request-id') };
}

/** Undefined where what Glance shows is no record. */
async function show(deps: HandlerDeps, { route, request, signal }: Exchange): Promise<ShownImage | undefined> {
  if (route.image === undefined) return undefined;
  const path = `/v2/images/${route.image}`;
  try {
    return await showImage(deps, { ref: route.image, path, rawHeaders: request.rawHeaders }, { signal });
  } catch (error) {
    signal.throwIfAborted();
    if (errorCode(error) !== 'GATEWAY_BAD_ANSWER') throw error;
    return undefined;
  }
}

function readRequest({ request }: Exchange): ReadRequest {
  return {
    range: request.headers.range,
    hasContentRange: request.headers['content-range'] !== undefined,
    hasBody: hasBody(request),
  };
}

function downloadOf(
  exchange: Exchange,
  { read, held }: { readonly read: AllowedRead; readonly held: HeldAnswer },
  tally: Tally,
): Download {
  const { request, caller, signal } = exchange;
  const { offset, length } = read.range;
  return {
    image: read.image,
    caller,
    offset,
    length,
    path: request.url ?? '/',
    rawHeaders: request.rawHeaders,
    signal,
    sources: tally.sources,
    held,
    onTrouble: (reason) => {
      tally.reason ??= reason;
    },
  };
}

/** Sends what Quarry has, or what Glance has when it is our turn there. Nothing was sent before. */
async function serveAllowed(
  deps: HandlerDeps,
  exchange: Exchange,
  { read, requestId, download }: AllowedDownload,
  tally: Tally,
): Promise<SeededDownload | undefined> {
  const { clock, numbers } = deps;
  const { response, signal } = exchange;
  const { length } = read.range;
  const onSent = (bytes: number): void => countSent(deps, tally, bytes);
  let patience = { headStartMs: numbers.openMs, openAfterMs: 0 };
  for (;;) {
    const isTakenIn = read.range.isWhole;
    const found = await findSource(deps, download, { ...patience, isTakenIn, signal, onRefusal: download.onTrouble });
    if (found.kind === 'glance') return await passUnderBudget(deps, exchange, { read, download, tally }, found.read);
    try {
      // Before the status line: what is wrong with the first bytes can still be helped.
      const first = await nextBlock(found.source, clock, numbers.switchMs, signal);
      checkBlock(first, 'quarry', { at: 0, length });
      tally.served = 'quarry';
      tally.sources.push(found.source);
      const { status, message, headers } = servedHead(read, { requestId, date: new Date(clock.wallMs()) });
      writeHead(response, status, message, headers);
      const onDone = (block: Uint8Array): void => {
        for (const source of tally.sources) source.recycle?.(block);
      };
      await writeBody(exchange, downloadBytes(deps, download, first.value), onSent, onDone, () =>
        clientRests(clock, tally),
      );
      return undefined;
    } catch (error) {
      if (response.headersSent || signal.aborted) throw error;
      found.source.end(error);
      download.onTrouble(errorCode(error) ?? 'unknown');
      patience = { headStartMs: 0, openAfterMs: numbers.retryMs };
    }
  }
}

/** Glance's own answer to the client's own request; its bytes are paced by the budget, and seeded. */
async function passUnderBudget(
  deps: HandlerDeps,
  exchange: Exchange,
  { read, download, tally }: { readonly read: AllowedRead; readonly download: Download; readonly tally: Tally },
  budget: OriginRead | undefined,
): Promise<SeededDownload | undefined> {
  const { response, signal } = exchange;
  let source: ByteSource | undefined;
  try {
    let answer = await askGlance(deps, exchange, true);
    const held = answer.status === 401 ? await download.held.take(download.offset) : undefined;
    if (held) {
      answer.body.destroy();
      answer = held.answer;
    }
    if (!isExpected(answer, read)) {
      await relayCounted(deps, exchange, answer, tally);
      return undefined;
    }
    source = glanceSource(answer, { read: budget, skipBytes: 0, signal });
    tally.sources.push(source);
    writeHeadOf(response, answer);
    const bytes = downloadBytes(deps, download, undefined);
    const isAwaited = (): boolean => budget?.isAwaited?.() ?? false;
    const isFromGlance = (): boolean => tally.sources.every(({ kind }) => kind === 'glance');
    const seeded = read.range.isWhole
      ? seedDownload(deps, read.image, bytes, { signal, isAwaited, isFromGlance })
      : undefined;
    await writeBody(
      exchange,
      seeded ? leavingSlowClient(deps, download, seeded, isAwaited) : bytes,
      (count) => countSent(deps, tally, count),
      seeded?.done,
      () => clientRests(deps.clock, tally),
    );
    return seeded;
  } finally {
    if (source) source.end(new Error('the download has ended'));
    else budget?.release();
  }
}

function leavingSlowClient(
  deps: HandlerDeps,
  download: Download,
  seeded: SeededDownload,
  isAwaited: () => boolean,
): AsyncIterable<Uint8Array> {
  const { clientGraceMs: graceMs, clientShare: maxHeldShare } = deps.numbers;
  const rest = async function* (at: number): AsyncGenerator<Uint8Array, void, undefined> {
    await seeded.ended; // by now this host has the image, or the ingest has failed
    const sources: ByteSource[] = [];
    const { offset, length } = download;
    try {
      yield* downloadBytes(deps, { ...download, offset: offset + at, length: length - at, sources }, undefined);
    } finally {
      download.sources.push(...sources);
    }
  };
  return withoutSlowClient(seeded.bytes, deps, { graceMs, maxHeldShare, isAwaited, rest });
}

/** Whether an answer has the expected size and checksum. Only then another source can continue it. */
function isExpected(answer: UpstreamAnswer, { checksum, range }: AllowedRead): boolean {
  const md5 = answer.header('content-md5');
  return (
    answer.status === (range.isWhole ? 200 : 206) &&
    !isEncoded(answer) &&
    Number(answer.header('content-length')) === range.length &&
    (md5 === undefined || checksum === undefined || md5.toLowerCase() === checksum)
  );
}

/** Glance answers the request as it is. */
async function passOn(deps: HandlerDeps, exchange: Exchange, tally: Tally): Promise<void> {
  await relayCounted(deps, exchange, await askGlance(deps, exchange), tally);
}

async function relayCounted(
  deps: HandlerDeps,
  exchange: Exchange,
  answer: UpstreamAnswer,
  tally: Tally,
): Promise<void> {
  await relayAnswer(deps, exchange, answer, (bytes) => countSent(deps, tally, bytes));
}
