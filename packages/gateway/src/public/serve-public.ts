import { createByteCounter, digestHex, publicDomain, type ByteRange } from '@quarry/content';
import { createSemaphore, errorCode, messageOf, setRecent, type ClientConnections } from '@quarry/runtime';
import type { Exchange, GatewayDeps, Handler } from '../exchange.ts';
import type { GatewayNumbers } from '../options.ts';
import type { PublicImage, PublicImages, ServedDownload } from '../ports.ts';
import { decideAnswer, type RangeAnswer } from '../ranges/decide-answer.ts';
import { sendAnswer, type RangeFile } from '../ranges/serve-ranges.ts';
import { answerError } from '../ranges/write-body.ts';
import { mergeReports } from './merge-reports.ts';
import { afterCut, afterFirstByte, afterHead, afterRefusal, continuesOtherVersion } from './resume-guard.ts';
import type { ClientHistory } from './resume-guard.ts';

/** Maximum number of pairs of a client and a name whose history is remembered. */
const MAX_CLIENTS = 16_384;
/** The log keeps this many characters of a User-Agent. */
const MAX_AGENT_LENGTH = 200;

/** A GET whose answer has a body. `historyKey` stands for its client and the name of the image. */
interface PublicDownload {
  readonly image: PublicImage;
  readonly answer: RangeAnswer & { readonly range: ByteRange };
  readonly historyKey: string;
}

/**
 * `GET` and `HEAD /images/NAME`, without a token. These clients are never accepted (see ClientConnections), so they
 * lose their connections first when the gateway is crowded. `close` reports the last downloads.
 */
export function createPublicHandler(
  deps: GatewayDeps & { readonly numbers: GatewayNumbers; readonly clients: ClientConnections },
  images: PublicImages,
): { readonly serve: Handler; readonly close: () => void } {
  const { clock, numbers, clients } = deps;
  const bodies = createSemaphore(numbers.maxPublicBodies);
  const reports = mergeReports(deps);
  const histories = new Map<string, ClientHistory>();
  const remember = (key: string, change: (history: ClientHistory) => ClientHistory): void =>
    setRecent(histories, key, change(histories.get(key) ?? {}), MAX_CLIENTS);

  const send = async (exchange: Exchange, { image, answer, historyKey }: PublicDownload): Promise<void> => {
    const { request, response, client, caller } = exchange;
    const { range } = answer;
    const elapsedMs = (): number => clock.now() - exchange.startedAtMs;
    let failure: Pick<ServedDownload, 'reason' | 'message'> | undefined;
    const sent = { sentBytes: 0, readerMs: 0, firstByteMs: undefined as number | undefined };
    const onSent = (bytes: number): void => {
      if (sent.sentBytes === 0) remember(historyKey, (history) => afterFirstByte(history, image.version));
      sent.firstByteMs ??= elapsedMs();
      sent.sentBytes += bytes;
    };
    // A client that does not read keeps its place only while no other client needs one.
    const onWait = (): (() => void) => {
      const beganMs = clock.now();
      const check = (): void => {
        if (bodies.waiting > 0 || clock.now() - beganMs >= numbers.cutMs) request.socket.destroy();
        else cancel = clock.after(numbers.stallMs, check);
      };
      let cancel = clock.after(numbers.stallMs, check);
      return () => {
        cancel();
        sent.readerMs += clock.now() - beganMs;
      };
    };
    const counter = createByteCounter(range.length);
    const report = reports.begin(addressOf(exchange), image.ref, counter);
    try {
      await sendAnswer(exchange, fileOf(image, counter), answer, { onSent, onWait });
    } catch (error) {
      failure = { reason: errorCode(error) ?? 'unknown', message: messageOf(error) };
      throw error;
    } finally {
      if (sent.sentBytes > 0 && sent.sentBytes < range.length)
        remember(historyKey, (history) => afterCut(history, image.version, range.offset + sent.sentBytes));
      const { 'user-agent': userAgent, traceparent } = caller.headers;
      const requested = {
        requestId: undefined,
        client,
        userAgent: userAgent?.slice(0, MAX_AGENT_LENGTH),
        image: image.ref,
        domain: publicDomain,
        method: 'GET',
      };
      const result = { status: response.headersSent ? response.statusCode : 503, reason: undefined, ...failure };
      counter.finish(!failure);
      const totals = { ...sent, bytesBySource: counter.bytes().bytesBySource, durationMs: elapsedMs() };
      const entry = { ...requested, ...result, ...totals, served: failure ? 'cut' : 'quarry' } as const;
      report(entry, traceparent);
    }
  };

  const serve: Handler = async (exchange) => {
    const { request, response, route, signal } = exchange;
    response.setHeader('X-Content-Type-Options', 'nosniff').setHeader('Cache-Control', 'no-cache');
    if (mayBeRebound(request.socket.localAddress ?? '', request.headers.host))
      return answerError(response, 403, 'on a loopback address, the URL must have that address or "localhost"');
    const name = route.kind === 'public' ? route.name : undefined;
    if (name === undefined) return answerError(response, 400, 'the name is not percent-encoded UTF-8');
    const found = await images.find(name, { signal });
    const [image] = found;
    if (!image) return answerError(response, 404, 'no public image has this name or id');
    const ids = found.map(({ ref }) => ref).join(', ');
    if (found.length > 1) return answerError(response, 409, `several images have this name. Use an id: ${ids}`);

    const historyKey = digestHex(Buffer.from(`${addressOf(exchange)} ${request.headers['user-agent']}\n${name}`));
    const file = fileOf(image);
    const isGet = request.method === 'GET';
    if (isGet && continuesOtherVersion(histories.get(historyKey) ?? {}, request.headers, image.version)) {
      remember(historyKey, afterRefusal);
      return await sendAnswer(exchange, file, { status: 412 });
    }
    const answer = decideAnswer(request.headers, file);
    if (!isGet) remember(historyKey, (history) => afterHead(history, image.version));
    if (!isGet || !answer.range?.length) return await sendAnswer(exchange, file, answer);
    // In a crowd a download would soon be aborted, and Nova would wait behind it.
    const begin = async (): Promise<void> => {
      if (!clients.isHalfFull()) return await send(exchange, { image, answer, historyKey });
      response.shouldKeepAlive = false;
      answerError(response, 503, 'this host has too many clients. Try again later');
    };
    await (clients.isHalfFull() ? begin() : bodies.run(begin, { signal }));
  };
  return { serve, close: () => reports.flush() };
}

function addressOf({ client }: Exchange): string {
  return client.replace(/:\d+$/, '');
}

function fileOf(image: PublicImage, { follow } = createByteCounter()): RangeFile {
  const { imageBytes, version, modifiedAtMs } = image;
  const open: RangeFile['open'] = (range, { signal }) => image.open(range, { signal, follow });
  return { sizeBytes: imageBytes, version, modifiedAtMs, open };
}

/**
 * Whether a web page may have sent the request to a loopback port under the name of its own site (DNS rebinding). Names
 * on the internet have a dot.
 */
export function mayBeRebound(localAddress: string, host: string | undefined): boolean {
  const isOwn = /^([\d.]+|\[.*\]|[^.]*)(:\d*)?$/.test(host ?? '');
  return /^((::ffff:)?127[.]|::1$)/.test(localAddress) && !isOwn;
}
