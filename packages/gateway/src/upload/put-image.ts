import { GatewayError } from '../gateway-error.ts';
import { readAnswer, type GlanceDeps, type UpstreamAnswer } from '../glance/upstream.ts';
import { endToEndHeaders, type RawHeaders } from '../headers.ts';

/** The data of an image, wherever it comes from. */
export interface UploadSource {
  /** From its beginning, unless it can be read once only. */
  read(): AsyncIterable<Uint8Array>;
  /** Ends a `read` that waits: it rejects with `reason`. */
  stop(reason: unknown): void;
}

export interface PutRequest {
  readonly path: string;
  /** The client's. */
  readonly rawHeaders: RawHeaders;
  /** Undefined where the client sends nothing. */
  readonly source: UploadSource | undefined;
  /** Called with each buffer that is sent and no longer needed here. */
  readonly onDone?: ((bytes: Uint8Array) => void) | undefined;
  readonly signal: AbortSignal;
  /** Glance has got everything; only its answer is missing. */
  readonly onSent?: () => void;
}

/** Glance's answer, whole. */
export interface PutAnswer {
  readonly answer: UpstreamAnswer;
  readonly body: Buffer;
}

/**
 * Tries once to send an image's data to Glance. The source is read only when Glance has answered `100 Continue`, or
 * nothing for `continueMs`, since Glance refuses most uploads by their headers. If Glance answers before the end, the
 * source is stopped.
 * @throws GatewayError as Upstream.request and readAnswer; GATEWAY_BAD_ANSWER if Glance reports success without having
 * received all; GATEWAY_STALLED if it does not answer within `uploadAnswerMs`; the error of the source
 */
export async function putImage(deps: GlanceDeps, request: PutRequest, expects = true): Promise<PutAnswer> {
  const { upstream, clock, numbers } = deps;
  const { path, rawHeaders, source } = request;
  const ending = new AbortController();
  const signal = AbortSignal.any([request.signal, ending.signal]);
  const going = Promise.withResolvers<void>();
  going.promise.catch(() => {}); // an unused promise must not end the process
  const sent = Promise.withResolvers<void>();
  let wasAsked = false;
  let hasSent = false;
  let cancelAnswer: (() => void) | undefined;
  const go = (): void => {
    wasAsked = true;
    going.resolve();
  };
  const onSent = (): void => {
    hasSent = true;
    sent.resolve();
    request.onSent?.();
    cancelAnswer = clock.after(numbers.uploadAnswerMs, () => {
      const message = `Glance received the whole image, but did not answer for ${numbers.uploadAnswerMs / 1000} s`;
      ending.abort(new GatewayError('GATEWAY_STALLED', message));
    });
  };
  const bytes = async function* (from: UploadSource): AsyncGenerator<Uint8Array, void, undefined> {
    await going.promise;
    yield* from.read();
    onSent();
  };
  const cancelWait = clock.after(expects ? numbers.continueMs : 0, go);
  try {
    const answer = await upstream.request({
      method: 'PUT',
      path,
      rawHeaders: [
        ...endToEndHeaders(rawHeaders, ['expect']),
        ...(source && expects ? ['Expect', '100-continue'] : []),
      ],
      body: source && bytes(source),
      onDone: request.onDone,
      signal,
      onContinue: go,
    });
    // 100 Continue is a hop's affair, and a server of HTTP/1.0 between us and Glance may refuse to hear of it.
    if (answer.status === 417 && source && expects && !wasAsked) {
      answer.body.destroy();
      going.reject(new GatewayError('GATEWAY_BAD_ANSWER', 'Glance or a proxy does not support 100-continue'));
      return await putImage(deps, request, false);
    }
    const body = await readAnswer(deps, answer);
    if (source && !hasSent && answer.status < 300) {
      // It may just be faster than the end of the client's body.
      await Promise.race([sent.promise, clock.sleep(numbers.continueMs, { signal })]);
      if (!hasSent)
        throw new GatewayError(
          'GATEWAY_BAD_ANSWER',
          `Glance answered HTTP ${answer.status} before it received the whole image`,
        );
    }
    return { answer, body };
  } finally {
    cancelWait();
    cancelAnswer?.();
    if (!hasSent) {
      const reason = new GatewayError('GATEWAY_NOT_TAKEN', 'Glance does not accept the rest of the upload');
      going.reject(reason);
      source?.stop(reason);
      ending.abort(reason);
    }
  }
}
