import { errorCode, messageOf } from '@quarry/runtime';
import { hasBody, writeBody, writeHead, writeHeadOf, type Exchange, type HandlerDeps } from '../exchange.ts';
import { askGlance, relayAnswer } from '../forward.ts';
import { isSameContent, probeImage, showImage, type ShownImage } from '../glance/image-metadata.ts';
import type { UpstreamAnswer } from '../glance/upstream.ts';
import { endToEndHeaders } from '../headers.ts';
import type { GlanceRead, Preparation, Served } from '../ports.ts';
import { holdAnswer } from '../token-expiry.ts';
import { checkBlock, findSource, nextBlock, sumBySource, type ByteSource } from './byte-source.ts';
import { glanceSource } from './continue-from-glance.ts';
import { decideByProbe, decideRead, isExpected, servedHead, type AllowedRead } from './decide-read.ts';
import { downloadBytes, type Download } from './download-bytes.ts';
import { checkedBytes, takePreparation } from './prepared-disks.ts';
import { leavingSlowClient, seedDownload, type SeededDownload } from './seed-download.ts';

/** A download that Glance has allowed. `requestId` is that of Glance's answer. */
type Allowed = AllowedRead & { readonly requestId: string | undefined };

/**
 * `GET /v2/images/{id}/file`. Asks Glance each time about the image and whether this caller may read it. The bytes come
 * from Quarry, or from Glance within the budget of the cluster. Unusual requests and images are passed on to Glance.
 */
export class FileRequest {
  readonly #deps: HandlerDeps;
  readonly #exchange: Exchange;
  readonly #sources: ByteSource[] = [];
  /** Values for the audit log. See ServedDownload. */
  readonly #audit = {
    domain: 'unknown',
    served: 'passed' as Served,
    sentBytes: 0,
    firstByteMs: undefined as number | undefined,
    readerMs: 0,
    reason: undefined as string | undefined,
    message: undefined as string | undefined,
  };
  #isAllowed = false;
  #seeded: SeededDownload | undefined;

  constructor(deps: HandlerDeps, exchange: Exchange) {
    this.#deps = deps;
    this.#exchange = exchange;
  }

  async serve(): Promise<void> {
    try {
      const allowed = await this.#authorize();
      if (allowed) await this.#download(allowed);
    } catch (error) {
      this.#audit.reason = errorCode(error) ?? 'unknown';
      this.#audit.message = messageOf(error);
      this.#audit.served = 'cut';
      throw error;
    } finally {
      this.#report();
    }
    await this.#seeded?.ended;
  }

  /** Resolves to undefined if Glance has answered the client instead. */
  async #authorize(): Promise<Allowed | undefined> {
    const { route, request, signal } = this.#exchange;
    const { headers, rawHeaders, url: path = '/' } = request;
    let shown: ShownImage | undefined;
    try {
      if (route.image) shown = await showImage(this.#deps, route.image, rawHeaders, { signal });
    } catch (error) {
      signal.throwIfAborted();
      if (errorCode(error) !== 'GATEWAY_BAD_ANSWER') throw error;
    }
    if (!shown) return this.#passOn('odd-record');
    this.#audit.domain = shown.record?.domain ?? 'unknown';
    const asked = { range: headers.range, hasContentRange: 'content-range' in headers, hasBody: hasBody(request) };
    const read = decideRead(asked, shown, this.#deps.numbers.minImageBytes);
    if (read.kind === 'pass') return this.#passOn(read.reason);

    const probe = await probeImage(this.#deps, { path, rawHeaders, image: read.image }, { signal });
    const verdict = decideByProbe(probe.status);
    if (verdict.kind === 'refused') return this.#relay(probe);
    this.#deps.upstream.discardAnswer(probe);
    if (verdict.kind === 'pass') return this.#passOn(verdict.reason);
    this.#exchange.accept();
    this.#isAllowed = true;
    return { ...read, requestId: probe.header('x-openstack-request-id') };
  }

  async #download(allowed: Allowed): Promise<void> {
    const { request, caller, signal } = this.#exchange;
    const { image, range } = allowed;
    const { rawHeaders, url: path = '/' } = request;
    const held = holdAnswer(this.#deps, this.#exchange, {
      offset: range.offset,
      sentBytes: () => this.#audit.sentBytes,
      isExpected: (answer) => isExpected(answer, allowed),
    });
    const onTrouble = (reason: string): void => void (this.#audit.reason ??= reason);
    const download = { image, ...range, caller, path, rawHeaders, signal, sources: this.#sources, held, onTrouble };
    try {
      const preparation = takePreparation(this.#deps, this.#exchange);
      if (preparation && range.isWhole) await this.#serveWithoutHash(allowed, download, preparation);
      else await this.#serveFromAnySource(allowed, download);
    } finally {
      held.close();
    }
  }

  /** Sends the image from Quarry, unless this host gets its turn to read from Glance first. */
  async #serveFromAnySource(allowed: Allowed, download: Download): Promise<void> {
    const { clock, numbers } = this.#deps;
    const { response, signal } = this.#exchange;
    const search = { willIngest: allowed.range.isWhole, onRefusal: download.onTrouble };
    let timing = { headStartMs: numbers.openMs, openAfterMs: 0 };
    for (;;) {
      const found = await findSource(this.#deps, download, { ...search, ...timing });
      if (found.kind === 'glance') return this.#serveFromGlance(allowed, download, found.read);
      try {
        // The first block is read before the status line is sent, so that Glance can still answer if it fails.
        const first = await nextBlock(found.source, clock, numbers.switchMs, signal);
        checkBlock(first, 'quarry', { at: 0, length: download.length });
        this.#audit.served = 'quarry';
        this.#sources.push(found.source);
        this.#writeHead(allowed);
        return await this.#writeBody(downloadBytes(this.#deps, download, first.value), (block) => {
          for (const source of this.#sources) source.recycle?.(block);
        });
      } catch (error) {
        if (response.headersSent || signal.aborted) throw error;
        found.source.end(error);
        download.onTrouble(errorCode(error) ?? 'unknown');
        timing = { headStartMs: 0, openAfterMs: numbers.retryMs };
      }
    }
  }

  /** Passes Glance's answer on at the speed that the budget allows. A whole image is also stored for other hosts. */
  async #serveFromGlance(allowed: Allowed, download: Download, read: GlanceRead | undefined): Promise<void> {
    const { response, signal } = this.#exchange;
    let source: ByteSource | undefined;
    try {
      let answer = await askGlance(this.#deps, this.#exchange, true);
      const held = answer.status === 401 ? await download.held?.take(download.offset) : undefined;
      if (held) {
        answer.body.destroy();
        answer = held.answer;
      }
      if (!isExpected(answer, allowed)) return await this.#relay(answer);
      source = glanceSource(answer, { read, skipBytes: 0, signal });
      this.#sources.push(source);
      writeHeadOf(response, answer);
      const bytes = downloadBytes(this.#deps, download);
      if (!allowed.range.isWhole) return await this.#writeBody(bytes);
      const isAwaited = (): boolean => read?.isAwaited?.() ?? false;
      const isFromGlance = (): boolean => this.#sources.every(({ kind }) => kind === 'glance');
      const { recycle } = answer;
      this.#seeded = seedDownload(this.#deps, allowed.image, bytes, { signal, isAwaited, isFromGlance, recycle });
      await this.#writeBody(leavingSlowClient(this.#deps, download, this.#seeded, isAwaited), this.#seeded.done);
    } finally {
      if (source) source.end(new Error('the download has ended'));
      else read?.release();
    }
  }

  /**
   * Sends an empty body if the disk of the instance can be prepared, else the image. The headers wait for that result,
   * because the client got no hash: with the image it gets `Content-Md5`, by which it notices a download that breaks
   * off behind a proxy. The gateway compares the real hash, and cuts the connection before the end of a wrong image.
   */
  async #serveWithoutHash(allowed: Allowed, download: Download, preparation: Preparation): Promise<void> {
    const { response, signal } = this.#exchange;
    const beginAnswer = (): void => {
      response.setHeader('X-Accel-Buffering', 'no'); // nginx would keep the headers until the body ends
      this.#writeHead(allowed, ['content-length', 'content-md5']);
      response.flushHeaders();
    };
    if (isSameContent(preparation.image, allowed.image) && (await preparation.run({ beginAnswer, signal }))) {
      this.#audit.served = 'prepared';
      return writeBody(this.#exchange, []);
    }
    this.#writeHead(allowed);
    await this.#writeBody(checkedBytes(allowed.image, downloadBytes(this.#deps, download)));
    if (this.#sources.some(({ kind }) => kind === 'quarry')) this.#audit.served = 'quarry';
  }

  async #passOn(reason: string): Promise<undefined> {
    this.#audit.reason = reason;
    await this.#relay(await askGlance(this.#deps, this.#exchange));
  }

  async #relay(answer: UpstreamAnswer): Promise<undefined> {
    await relayAnswer(this.#deps, this.#exchange, answer, { onSent: this.#onSent });
  }

  #writeHead(allowed: Allowed, without: readonly string[] = []): void {
    const date = new Date(this.#deps.clock.wallMs());
    const { status, message, headers } = servedHead(allowed, { requestId: allowed.requestId, date });
    writeHead(this.#exchange.response, status, message, endToEndHeaders(headers, without));
  }

  #writeBody(bytes: AsyncIterable<Uint8Array>, onDone?: (block: Uint8Array) => void): Promise<void> {
    const onWait = (): (() => void) => {
      const beganMs = this.#elapsedMs();
      return () => void (this.#audit.readerMs += this.#elapsedMs() - beganMs);
    };
    return writeBody(this.#exchange, bytes, { onSent: this.#onSent, onDone, onWait });
  }

  readonly #onSent = (bytes: number): void => {
    this.#audit.firstByteMs ??= this.#elapsedMs();
    this.#audit.sentBytes += bytes;
  };

  #elapsedMs(): number {
    return this.#deps.clock.now() - this.#exchange.startedAtMs;
  }

  /** Does not report downloads that Glance refused: they are in Glance's own log. */
  #report(): void {
    const { response, caller, client, route } = this.#exchange;
    if (!response.headersSent || response.statusCode >= 500) return this.#reportEarlyFailure();
    if (response.statusCode !== 200 && response.statusCode !== 206) return;
    const sum = sumBySource(this.#sources);
    const entry = {
      requestId: caller.headers['x-openstack-request-id'],
      client,
      userAgent: caller.headers['user-agent'],
      image: route.image ?? 'unknown',
      method: 'GET',
      status: response.statusCode,
      ...this.#audit,
      bytesBySource: this.#sources.length === 0 ? { ...sum, origin: this.#audit.sentBytes } : sum,
      durationMs: this.#elapsedMs(),
    };
    this.#deps.observer.served(entry, caller.headers.traceparent);
  }

  #reportEarlyFailure(): void {
    const { response, caller, route, signal } = this.#exchange;
    // Otherwise a client without a token could fill the list of downloads by closing its connections.
    if (signal.aborted && !this.#isAllowed) return;
    const { reason, message } = response.headersSent
      ? { reason: 'GATEWAY_GLANCE_UNREACHABLE', message: `Glance answered HTTP ${response.statusCode}` }
      : this.#audit;
    const entry = { image: route.image ?? 'unknown', durationMs: this.#elapsedMs(), reason, message };
    this.#deps.observer.failedEarly?.(entry, caller.headers.traceparent);
  }
}
