import { once } from 'node:events';
import type { ClientRequest, IncomingMessage } from 'node:http';
import process from 'node:process';
import { formatDuration, messageOf, unlessAborted } from '@quarry/runtime';
import { BUILT, PlacerError, SILENCE_MS } from './placer.ts';
import type { PlaceOptions, Placer, PlacerErrorCode } from './placer.ts';

/** An `import` would load Node's own undici. */
const http = process.getBuiltinModule('node:http');

type Parts = AsyncIterable<Uint8Array> | Iterable<Uint8Array>;

/**
 * Calls the process `quarry placer` through its unix socket. systemd starts it with the first request.
 * If the bytes to write cannot be read, their error is thrown.
 */
export function createPlacerClient(settings: { readonly socketPath: string; readonly silenceMs?: number }): Placer {
  const { socketPath, silenceMs = SILENCE_MS } = settings;
  const call = async <Result>(
    path: string,
    fields: Readonly<Record<string, string | number | boolean | undefined>>,
    { signal, onBuilt }: PlaceOptions = {},
    bytes?: Parts,
  ) => {
    signal?.throwIfAborted();
    const query = new URLSearchParams();
    for (const [name, value] of Object.entries(fields)) if (value !== undefined) query.set(name, String(value));
    // The connection stays open after an early answer, or the answer could be lost with the rest of the body.
    const headers = { host: 'placer', connection: 'keep-alive' };
    const request = http.request({
      socketPath,
      method: 'POST',
      path: `${path}?${query.toString()}`,
      headers,
      agent: false,
    });
    request.on('error', () => {}); // `answerOf` reports errors before the answer, and later ones do not matter
    const stop = (): void => void request.destroy(signal?.reason);
    signal?.addEventListener('abort', stop, { once: true });
    // Nova waits only for calls with a signal. The others may wait for a placer that restarts.
    const onSilence = (): void => void request.destroy(new Error(`it was silent for ${formatDuration(silenceMs)}`));
    if (signal) request.setTimeout(silenceMs, onSilence);
    let unreadable: { readonly error: unknown } | undefined;
    send(request, bytes).catch((error: unknown) => {
      unreadable = { error };
      request.destroy();
    });
    try {
      return await answerOf<Result>(request, onBuilt);
    } catch (error) {
      signal?.throwIfAborted();
      if (unreadable) throw unreadable.error;
      if (error instanceof PlacerError) throw error;
      const message = messageOf(error);
      throw new PlacerError('PLACER_UNREACHABLE', `quarry placer does not answer at ${socketPath}: ${message}`, {
        cause: error,
      });
    } finally {
      signal?.removeEventListener('abort', stop);
      request.destroy();
    }
  };
  return {
    lookAtDisks: (download, abortOptions) => call('/look-at-disks', { ...download }, abortOptions),
    setAside: (instance, tokens, abortOptions) => call('/set-aside', { ...tokens, instance }, abortOptions),
    lookAtBase: (download, abortOptions) => call('/look-at-base', { ...download }, abortOptions),
    place({ disk, tokens, ...placement }, options) {
      if (!disk) return call('/place', placement, options);
      const { bytes, ...fields } = disk;
      return call('/place', { ...tokens, ...placement, ...fields }, options, bytes);
    },
    lookAtOriginal: (original, abortOptions) => call('/look-at-original', original, abortOptions),
    addBase: (file, abortOptions) => call('/add-base', { ...file }, abortOptions),
    replaceLink: (replacement, abortOptions) => call('/replace-link', { ...replacement }, abortOptions),
    checkLink: (link, abortOptions) => call('/check-link', { ...link }, abortOptions),
    abandonLink: (link, abortOptions) => call('/abandon-link', { ...link }, abortOptions),
    removeDeadLinks: (abortOptions) => call('/remove-dead-links', {}, abortOptions),
    shareDirectory: (uid, abortOptions) => call('/share-directory', { uid }, abortOptions),
    changeName: ({ content, ...change }, abortOptions) => call('/change-name', change, abortOptions, content),
    findInstances: (image, abortOptions) => call('/find-instances', { image }, abortOptions),
    checkApi: (abortOptions) => call('/check-api', {}, abortOptions),
    status: (abortOptions) => call('/status', {}, abortOptions),
  };
}

/** Sends the bytes until the placer answers, which it also does to refuse them. Rejects if they cannot be read. */
async function send(request: ClientRequest, bytes: Parts = []): Promise<void> {
  const controller = new AbortController();
  const { signal } = controller;
  for (const event of ['response', 'close']) request.once(event, () => controller.abort());
  for await (const part of bytes) {
    if (signal.aborted) return;
    // The wait rejects only when the request has ended.
    await unlessAborted(new Promise((resolve) => request.write(part, resolve)), { signal }).catch(() => {});
    if (signal.aborted) return; // the socket may still have the buffer, so it must not be reused
  }
  request.end();
}

async function answerOf<Result>(request: ClientRequest, onBuilt: (() => void) | undefined): Promise<Result> {
  const [response] = (await once(request, 'response')) as [IncomingMessage];
  let text = '';
  for await (const part of response.setEncoding('utf8')) {
    text += String(part);
    if (!text.startsWith(`${BUILT}\n`)) continue;
    text = text.slice(BUILT.length + 1);
    onBuilt?.();
  }
  const { result, error } = JSON.parse(text) as {
    readonly result: Result;
    readonly error?: { readonly code: PlacerErrorCode; readonly message: string };
  };
  if (error) throw new PlacerError(error.code, error.message);
  return result;
}
