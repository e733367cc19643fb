import { randomUUID } from 'node:crypto';
import { once } from 'node:events';
import { closeSync } from 'node:fs';
import type { ClientRequest, IncomingMessage, OutgoingHttpHeaders } from 'node:http';
import type { Socket } from 'node:net';
import process from 'node:process';
import { formatDuration, messageOf, unlessAborted, type Abortable, type AbortOptions } from '@quarry/runtime';
import { detachSocket, sendMessage } from '@quarry/runtime/linux';
import { CHANNEL_PROTOCOL, encodeBatch, END_OF_BATCHES } from './disk-messages.ts';
import { BUILT, CLONED, DIFFERS, NEXT, WriterError, SILENCE_MS } from './disk-writer.ts';
import type { NewDisk, PlaceOptions, DiskWriter, WriterErrorCode } from './disk-writer.ts';

/** An `import` of node:http would also load the undici bundled with Node.js. */
const http = process.getBuiltinModule('node:http');

type Parts = AsyncIterable<Uint8Array> | Iterable<Uint8Array>;
/**
 * Resolves when the disk writer sends another `NEXT` line, to the clusters of the `DIFFERS` lines before it. Rejects when
 * the call has ended.
 */
type NextRequest = () => Promise<Uint32Array>;
type Body = (next: NextRequest) => Parts;

/** Number of clusters whose digests are sent in one write. */
const DIGESTS_PER_WRITE = 4096;

interface Connection {
  readonly socketPath: string;
  readonly silenceMs: number;
}

/**
 * Creates a client that calls the `quarry writer` process over its Unix socket. systemd starts that process on the
 * first request. If the data to be written cannot be read, the call rejects with that read error.
 */
export function createWriterClient(settings: { readonly socketPath: string; readonly silenceMs?: number }): DiskWriter {
  const connection = { socketPath: settings.socketPath, silenceMs: settings.silenceMs ?? SILENCE_MS };
  const call = async <Result>(
    path: string,
    fields: Readonly<Record<string, string | number | boolean | undefined>>,
    { signal, onBuilt, onCloned }: PlaceOptions = {},
    body: Body = () => [],
  ): Promise<Result> => {
    const query = new URLSearchParams();
    for (const [name, value] of Object.entries(fields)) if (value !== undefined) query.set(name, String(value));
    // Keep the connection open after an early response. Otherwise the response could be lost along with the rest of the
    // request body.
    const head = { path: `${path}?${query.toString()}`, headers: { connection: 'keep-alive' } };
    let unreadable: { readonly error: unknown } | undefined;
    const exchange = async (request: ClientRequest, ending: Abortable): Promise<Result> => {
      const credits = createCredits(ending);
      send(request, body(credits.take), ending).catch((error: unknown) => {
        if (!ending.signal.aborted) unreadable = { error };
        request.destroy();
      });
      const built = (): void => {
        // From here on, a timeout would fail Nova's operation instead of giving it the ordinary download.
        request.setTimeout(0);
        onBuilt?.();
      };
      const listeners = { [BUILT]: built, [CLONED]: onCloned, [NEXT]: credits.give, [DIFFERS]: credits.addDiffering };
      return await readResponse<Result>(request, listeners);
    };
    return await withRequest(connection, head, exchange, { signal }).catch((error: unknown) => {
      throw unreadable && !signal?.aborted ? unreadable.error : error;
    });
  };
  return {
    inspectDisks: (download, abortOptions) => call('/look-at-disks', { ...download }, abortOptions),
    setAside: (instance, tokens, abortOptions) => call('/set-aside', { ...tokens, instance }, abortOptions),
    inspectBase: (download, abortOptions) => call('/look-at-base', { ...download }, abortOptions),
    async place({ disk, tokens, ...placement }, options = {}) {
      if (!disk) return await call('/place', placement, options);
      const { data, zeroed, instance, baseImage } = disk;
      using channel = await openChannel(connection, options);
      const fields = { instance, baseImage, dataCount: data.length, zeroedCount: zeroed.length, channel: channel.name };
      return await call('/place-disk', { ...tokens, ...placement, ...fields }, options, (next) =>
        bodyOf(disk, channel, next),
      );
    },
    isCheckingSignature: (download, abortOptions) => call('/is-checking-signature', download, abortOptions),
    findVerdict: (download) => call('/find-verdict', download),
    countRejection: (download) => call('/count-rejection', download),
    inspectBaseImage: (baseImage, abortOptions) => call('/look-at-base-image', baseImage, abortOptions),
    addBase: (file, abortOptions) => call('/add-base', { ...file }, abortOptions),
    replaceLink: (replacement, abortOptions) => call('/replace-link', { ...replacement }, abortOptions),
    checkLink: (link, abortOptions) => call('/check-link', { ...link }, abortOptions),
    abandonLink: (link, abortOptions) => call('/abandon-link', { ...link }, abortOptions),
    removeDeadLinks: (abortOptions) => call('/remove-dead-links', {}, abortOptions),
    shareDirectory: (uid, abortOptions) => call('/share-directory', { uid }, abortOptions),
    changeName: ({ content = [], ...change }, options) => call('/change-name', change, options, () => content),
    findInstances: (image, abortOptions) => call('/find-instances', { image }, abortOptions),
    checkApi: (abortOptions) => call('/check-api', {}, abortOptions),
    status: (abortOptions) => call('/status', {}, abortOptions),
  };
}

/**
 * Creates a request and runs `exchange` with it. Afterwards, destroys the request and aborts the signal passed to
 * `exchange`.
 * @throws WriterError; the signal's reason
 */
async function withRequest<Result>(
  { socketPath, silenceMs }: Connection,
  { path, headers }: { readonly path: string; readonly headers: OutgoingHttpHeaders },
  exchange: (request: ClientRequest, ending: Abortable) => Promise<Result>,
  { signal }: AbortOptions,
): Promise<Result> {
  signal?.throwIfAborted();
  const ended = new AbortController();
  const options = { socketPath, method: 'POST', path, headers: { host: 'writer', ...headers }, agent: false };
  const request = http.request(options);
  request.on('error', () => {}); // `exchange` reports errors before the response; later ones do not matter
  const stop = (): void => void request.destroy(signal?.reason);
  signal?.addEventListener('abort', stop, { once: true });
  // Only calls with a signal time out, because only they keep Nova waiting. Other calls can wait for a disk writer that
  // is restarting.
  const onSilence = (): void => void request.destroy(new Error(`nothing received for ${formatDuration(silenceMs)}`));
  if (signal) request.setTimeout(silenceMs, onSilence);
  try {
    return await exchange(request, { signal: ended.signal });
  } catch (cause) {
    signal?.throwIfAborted();
    throw cause instanceof WriterError ? cause : unreachable({ socketPath }, cause);
  } finally {
    signal?.removeEventListener('abort', stop);
    ended.abort();
    request.destroy();
  }
}

function unreachable({ socketPath }: Pick<Connection, 'socketPath'>, cause: unknown): WriterError {
  const message = `no response from quarry writer at ${socketPath}: ${messageOf(cause)}`;
  return new WriterError('WRITER_UNREACHABLE', message, { cause });
}

/** The connection that carries the file descriptors for one disk. See `disk-messages.ts`. */
interface Channel extends Disposable {
  readonly name: string;
  /** @throws Error if the channel has been disposed; WriterError WRITER_UNREACHABLE */
  send(fd: number): void;
}

async function openChannel(connection: Connection, options: AbortOptions): Promise<Channel> {
  const name = randomUUID();
  const head = { path: `/${name}`, headers: { connection: 'upgrade', upgrade: CHANNEL_PROTOCOL } };
  const upgrade = (request: ClientRequest): Promise<number> =>
    new Promise<Socket>((resolve, reject) => {
      request.on('upgrade', (_, socket) => resolve(socket)).on('error', reject);
      request.on('close', () => reject(new Error('the connection was closed'))).end();
    }).then(detachSocket);
  const socketFd = await withRequest(connection, head, upgrade, options);
  let isOpen = true;
  return {
    name,
    send(fd) {
      // The number of a closed descriptor is soon reused, so sending now could reach an unrelated connection.
      if (!isOpen) throw new Error('the request to the disk writer has already ended');
      try {
        sendMessage(socketFd, { data: Buffer.alloc(1), fd });
      } catch (cause) {
        throw unreachable(connection, cause);
      }
    },
    [Symbol.dispose]() {
      isOpen = false;
      closeSync(socketFd);
    },
  };
}

/** Yields the request body for a disk, and then serves the disk writer's repairs until the call ends. */
async function* bodyOf(disk: NewDisk, channel: Channel, next: NextRequest): AsyncGenerator<Uint8Array> {
  for (const { buffer, byteOffset, byteLength } of [disk.data, disk.zeroed])
    yield new Uint8Array(buffer, byteOffset, byteLength);
  let { data: clusters, batches } = disk;
  // The first batch is read without waiting for `NEXT`, so that it is fetched while the disk writer checks the base file.
  let isRequested = false;
  for (;;) {
    for await (const ranges of batches) {
      const { fds, table } = encodeBatch(ranges);
      if (!isRequested) await next();
      for (const fd of fds) channel.send(fd);
      yield table;
      await next();
      isRequested = true;
    }
    if (!isRequested) await next();
    yield END_OF_BATCHES;
    for (let first = 0; first < clusters.length; first += DIGESTS_PER_WRITE)
      yield await disk.digestsOf(clusters.subarray(first, first + DIGESTS_PER_WRITE));
    clusters = await next();
    isRequested = true;
    batches = disk.reread(clusters);
  }
}

/** Counts the `NEXT` lines that the request body has not consumed yet. Each one permits one batch. */
function createCredits(ending: Abortable) {
  let count = 0;
  let wake = (): void => {};
  const differing: number[] = [];
  return {
    addDiffering: (cluster: string): void => void differing.push(Number(cluster)),
    give: (): void => {
      count += 1;
      wake();
    },
    take: async (): Promise<Uint32Array> => {
      if (count === 0) await unlessAborted(new Promise<void>((resolve) => (wake = resolve)), ending);
      count -= 1;
      return Uint32Array.from(differing.splice(0));
    },
  };
}

/** Streams the request body until the call ends. Rejects if the body cannot be read. */
async function send(request: ClientRequest, bytes: Parts, ending: Abortable): Promise<void> {
  for await (const part of bytes) await unlessAborted(new Promise((resolve) => request.write(part, resolve)), ending);
  request.end();
}

/** Reads the response and calls the listener for each intermediate line. The last line contains the result. */
async function readResponse<Result>(
  request: ClientRequest,
  listeners: Readonly<Record<string, ((argument: string) => void) | undefined>>,
): Promise<Result> {
  const [response] = (await once(request, 'response')) as [IncomingMessage];
  let text = '';
  for await (const part of response.setEncoding('utf8')) {
    text += String(part);
    for (let line; (line = /^ *(\w+) ?(\d*)\n/.exec(text)); text = text.slice(line[0].length))
      listeners[line[1] ?? '']?.(line[2] ?? '');
  }
  const { result, error } = JSON.parse(text) as {
    readonly result: Result;
    readonly error?: { readonly code: WriterErrorCode; readonly message: string };
  };
  if (error) throw new WriterError(error.code, error.message);
  return result;
}
