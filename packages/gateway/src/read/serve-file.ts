import { createByteCounter, type DownloadEnd, type ImageRef, type OpenedImage } from '@quarry/content';
import { errorCode, isCodedError, messageOf, type Abortable } from '@quarry/runtime';
import { MAX_METADATA_AGE_MS } from '../base-images.ts';
import { downloadEndOf } from '../download-end.ts';
import { hasBody, writeHead, writeHeadOf, type Exchange, type HandlerDeps } from '../exchange.ts';
import { requestFromGlance, relayResponse, sendForClient, withLength } from '../forward.ts';
import { isSameContent, probeImage, showImage, type ImageDetails } from '../glance/image-metadata.ts';
import type { UpstreamResponse } from '../glance/upstream-messages.ts';
import { withUserTokenFallback } from '../glance/user-token-fallback.ts';
import { endToEndHeaders } from '../headers.ts';
import type { GlanceImage, Preparation, Served } from '../ports.ts';
import { sendError, writeBody } from '../ranges/write-body.ts';
import { createCallersOrigin, type CallersOrigin } from './callers-origin.ts';
import { decideByProbe, decideRead, isExpected, lengthOf, servedHead, type AllowedRead } from './decide-read.ts';
import { checkedBytes, enterDownload, excludeOthers, takePreparation } from './prepared-disks.ts';
import { downloadClientOf } from './download-client.ts';
import { reserveResponse } from './reserved-response.ts';

/** A download that Glance has authorized. `requestId` comes from Glance's response to the authorization probe. */
type Allowed = AllowedRead & { readonly requestId: string | undefined };

/**
 * Handles `GET /v2/images/{id}/file`. For every request, it checks with Glance that the caller is authorized. That
 * probe replaces the client's request, and the metadata is the one that Nova has just fetched. The data comes from the node's download, which can itself read from Glance. Unusual requests
 * and images are forwarded to Glance.
 */
export class FileRequest {
  #deps: HandlerDeps;
  readonly #exchange: Exchange;
  /** Values for the audit log. See `ServedDownload`. */
  readonly #audit = {
    dedupScope: 'unknown',
    served: 'passed' as Served,
    sentBytes: 0,
    firstByteMs: undefined as number | undefined,
    readerMs: 0,
    reason: undefined as string | undefined,
    message: undefined as string | undefined,
  };
  readonly #counter = createByteCounter();
  #isAllowed = false;
  #imageBytes: number | undefined;
  #endEntry: ((end: DownloadEnd) => void) | undefined;

  constructor(deps: HandlerDeps, exchange: Exchange) {
    this.#deps = deps;
    this.#exchange = exchange;
  }

  async serve(): Promise<void> {
    try {
      using _entered = await enterDownload(this.#deps, this.#exchange);
      const allowed = await this.#authorize();
      if (allowed) await this.#download(allowed);
    } catch (error) {
      this.#audit.reason = errorCode(error) ?? 'unknown';
      this.#audit.message = messageOf(error);
      this.#audit.served = 'interrupted';
      throw error;
    } finally {
      this.#report();
    }
  }

  /**
   * Authorizes the download with Glance. Resolves to undefined if a Glance response was relayed to the client instead.
   */
  async #authorize(): Promise<Allowed | undefined> {
    const { route, request, signal } = this.#exchange;
    const { headers, rawHeaders, url: path = '/' } = request;
    const metadata = this.#deps.recentMetadata.take(this.#exchange, MAX_METADATA_AGE_MS);
    let details: ImageDetails | undefined = metadata && { status: 200, metadata };
    try {
      if (route.image) details ??= await showImage(this.#deps, route.image, rawHeaders, { signal });
    } catch (error) {
      signal.throwIfAborted();
      if (errorCode(error) === 'GATEWAY_THROTTLED') return this.#forwardToGlance('throttled');
      if (errorCode(error) !== 'GATEWAY_BAD_RESPONSE') throw error;
    }
    if (!details) return this.#forwardToGlance('invalid-metadata');
    this.#audit.dedupScope = details.metadata?.dedupScope ?? 'unknown';
    this.#imageBytes = details.metadata?.imageBytes;
    const requested = { range: headers.range, hasContentRange: 'content-range' in headers, hasBody: hasBody(request) };
    const read = decideRead(requested, details, this.#deps.tuning.minImageBytes);
    if (read.kind === 'pass') return this.#forwardToGlance(read.reason);

    const probe = await sendForClient(this.#deps, this.#exchange, () =>
      probeImage(this.#deps, { path, rawHeaders, image: read.image }, { signal }),
    );
    const verdict = decideByProbe(probe);
    if (verdict.kind === 'refused') return this.#relay(probe);
    this.#deps.upstream.discardResponse(probe);
    if (verdict.kind === 'pass') return this.#forwardToGlance(verdict.reason);
    this.#exchange.accept();
    this.#isAllowed = true;
    // The download can outlive the service token.
    this.#deps = { ...this.#deps, upstream: withUserTokenFallback(this.#deps.upstream) };
    this.#deps.images.noteCaller?.(read.image.ref, this.#exchange.caller);
    return { ...read, requestId: probe.header('x-openstack-request-id') };
  }

  async #download(allowed: Allowed): Promise<void> {
    const reserved = reserveResponse(this.#deps, this.#exchange, {
      ...allowed.range,
      isExpected: (answer) => isExpected(answer, allowed),
    });
    const origin = createCallersOrigin(this.#deps, this.#exchange, allowed, reserved);
    try {
      const preparation = takePreparation(this.#deps, this.#exchange);
      if (preparation && allowed.range.isWhole) await this.#serveWithoutHash(allowed, origin, preparation);
      else await this.#serveImage(allowed, origin);
    } finally {
      reserved.close();
    }
  }

  /**
   * Delays the response headers until the first bytes are available, so that the request can still be forwarded to
   * Glance if the download fails before then.
   */
  async #serveImage(allowed: Allowed, origin: CallersOrigin): Promise<void> {
    const { response, signal } = this.#exchange;
    let opened: OpenedImage;
    try {
      opened = await this.#open(allowed, origin);
    } catch (error) {
      if (signal.aborted || isGlanceDown(error)) throw error;
      // Forwarding the request would be an immediate retry.
      if (isCodedError(error) && error.details.status === 429) return sendError(response, 429, error.message);
      return await this.#forwardToGlance(errorCode(error) ?? 'unknown');
    }
    const recycle = (block: Uint8Array): void => {
      opened.recycle(block);
      origin.recycle(block);
    };
    const answer = opened.isFromCluster ? undefined : origin.firstResponse();
    if (answer?.header('content-length') !== undefined) writeHeadOf(response, answer);
    else this.#writeHead(allowed);
    await this.#writeBody(opened.bytes, recycle);
  }

  async #open({ image, range }: Allowed, origin: CallersOrigin): Promise<OpenedImage> {
    const { offset, length, isWhole } = range;
    const { signal } = this.#exchange;
    const onProblem = (reason: string): void => void (this.#audit.reason ??= reason);
    // A client that requests only a small range must not have to wait for a seeder to read the entire image.
    const wait = { awaitsSeeder: isWhole, client: downloadClientOf(this.#deps, this.#exchange, image.ref) };
    const options = { offset, length, signal, origin, ...wait, onProblem, follow: this.#counter.follow };
    this.#counter.setSize(length);
    this.#beginEntry();
    const opened = await this.#deps.images.open(image, options);
    if (opened.isFromCluster) this.#audit.served = 'quarry';
    return opened;
  }

  /**
   * Serves a client that received image metadata without the hash. Sends an empty body if Nova's files can be prepared,
   * and the image otherwise.
   *
   * The headers are delayed until that is known, because only the image is sent with `Content-Md5`, which lets the
   * client detect a truncated download behind a proxy. Unless a seeder has signed the image, the gateway also verifies
   * it against Glance's hash, and on a mismatch closes the connection before the last block.
   */
  async #serveWithoutHash(allowed: Allowed, origin: CallersOrigin, preparation: Preparation): Promise<void> {
    const { response, caller, signal } = this.#exchange;
    const beginResponse = (): void => {
      response.setHeader('X-Accel-Buffering', 'no'); // otherwise nginx buffers the headers
      this.#writeHead(allowed, ['content-length', 'content-md5']);
      response.flushHeaders();
    };
    const options = { beginResponse, excludeOthers: () => excludeOthers(this.#deps, this.#exchange), origin, signal };
    const findAllowed = (ref: ImageRef, abortOptions: Abortable) => this.#findBaseImage(allowed, ref, abortOptions);
    const isCurrent = isSameContent(preparation.image, allowed.image);
    if (isCurrent && (await preparation.run({ ...options, caller, findAllowed }))) {
      this.#audit.served = 'prepared';
      return writeBody(this.#exchange, []);
    }
    this.#writeHead(allowed);
    const opened = await this.#open(allowed, origin);
    const bytes = opened.isSigned ? opened.bytes : checkedBytes(allowed.image, opened.bytes);
    await this.#writeBody(bytes, (block) => opened.recycle(block));
  }

  async #findBaseImage(snapshot: Allowed, ref: ImageRef, options: Abortable): Promise<GlanceImage | undefined> {
    const { request, caller } = this.#exchange;
    const lookup = { ref, scope: snapshot.image.dedupScope, rawHeaders: request.rawHeaders };
    const image = await this.#deps.baseImages.findAllowed(lookup, options);
    if (image) this.#deps.images.noteCaller?.(ref, caller);
    return image;
  }

  async #forwardToGlance(reason: string): Promise<undefined> {
    this.#audit.reason = reason;
    const answer = await requestFromGlance(this.#deps, this.#exchange, { dataBytes: this.#imageBytes });
    await this.#relay(withLength(answer, lengthOf(answer, this.#imageBytes)));
  }

  async #relay(answer: UpstreamResponse): Promise<undefined> {
    if (hasImageData(answer.status)) {
      const progress = () => ({ peer: 0, seeder: 0, origin: this.#audit.sentBytes, missingBytes: Infinity });
      this.#counter.follow({ progress });
      this.#counter.setSize(lengthOf(answer, this.#imageBytes) ?? 0);
      this.#beginEntry();
    }
    await relayResponse(this.#deps, this.#exchange, answer, { onSent: this.#onSent });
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

  /** Starts recording this download. Only the first call has an effect. */
  #beginEntry(): void {
    this.#endEntry ??= this.#deps.observer.began?.(this.#exchange.route.image ?? 'unknown', this.#counter.bytes);
  }

  #record(end: DownloadEnd): void {
    this.#beginEntry();
    this.#endEntry?.(end);
  }

  #report(): void {
    const { response, caller, client, route } = this.#exchange;
    const hasSentData = response.headersSent && hasImageData(response.statusCode);
    this.#counter.finish(hasSentData && this.#audit.served !== 'interrupted');
    if (!hasSentData) return this.#reportEarlyFailure();
    const entry = {
      requestId: caller.headers['x-openstack-request-id'],
      client,
      userAgent: caller.headers['user-agent'],
      image: route.image ?? 'unknown',
      method: 'GET',
      status: response.statusCode,
      ...this.#audit,
      bytesBySource: this.#counter.bytes().bytesBySource,
      durationMs: this.#elapsedMs(),
    };
    this.#deps.observer.served(entry);
    if (entry.served !== 'prepared') this.#record(downloadEndOf(entry, caller.headers.traceparent));
  }

  #reportEarlyFailure(): void {
    const { response, caller, signal } = this.#exchange;
    const isGlanceFailing = response.headersSent && response.statusCode >= 500;
    // Do not record requests that Glance denied, because Glance logs them. Also skip clients that disconnected before
    // authorization, so that a client without a token cannot flood the download list.
    const isUnlisted = (response.headersSent && !isGlanceFailing) || (signal.aborted && !this.#isAllowed);
    if (isUnlisted && !this.#endEntry) return;
    const reason = isGlanceFailing ? 'GATEWAY_GLANCE_UNREACHABLE' : this.#audit.reason;
    const message = response.headersSent ? `Glance returned HTTP ${response.statusCode}` : this.#audit.message;
    const { traceparent } = caller.headers;
    this.#record({ result: 'failed-early', durationMs: this.#elapsedMs(), reason, message, traceparent });
  }
}

function hasImageData(status: number): boolean {
  return status === 200 || status === 206;
}

/** Whether Glance has no response that is worth relaying, so that forwarding the request would only add a retry. */
function isGlanceDown(error: unknown): boolean {
  if (!isCodedError(error) || error.details.status === 429) return false;
  if (error.code === 'IMAGE_STALLED' || error.code === 'ORIGIN_RETRIES_EXHAUSTED') return true;
  return /^(GATEWAY|ORIGIN)_/.test(error.code) && error.canRetry && error.details.status === undefined;
}
