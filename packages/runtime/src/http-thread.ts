/**
 * Receives HTTPS responses on worker threads. The calling thread resolves host names and loads the CA
 * certificates, because it caches the last ones that worked.
 */
import type { LookupAddress } from 'node:dns';
import { availableParallelism } from 'node:os';
import { Readable } from 'node:stream';
import { MessageChannel, Worker, type MessagePort } from 'node:worker_threads';
import { trustedCertificatesOf } from './ca-certificates.ts';
import { systemClock } from './clock.ts';
import { unlessAborted } from './concurrency.ts';
import { withServerAddresses, type HttpServer } from './connect-to-server.ts';
import { ONE_BLOCK_AHEAD, type DataResponse, type GetRequest } from './read-response.ts';
import { lendBlock } from './received-blocks.ts';
import { createThreadPool, type ThreadPool } from './thread-pool.ts';

/** A task of `http-worker.ts`. It lasts until either side closes the port. */
export interface ThreadRequest extends Pick<GetRequest, 'path' | 'headers'> {
  readonly url: string;
  readonly addresses: readonly LookupAddress[];
  /** The trusted CAs in PEM format. */
  readonly certificates: string;
  readonly port: MessagePort;
}

/** Asks the thread for the next `block` or `end`, and returns the memory of earlier blocks. */
export interface BlockRequest {
  readonly recycled: readonly ArrayBuffer[];
}

export type ThreadEvent =
  | { readonly kind: 'connected' }
  | { readonly kind: 'head'; readonly head: Omit<DataResponse, 'body'> | undefined }
  | { readonly kind: 'block'; readonly bytes: Uint8Array<ArrayBuffer> }
  | { readonly kind: 'end' }
  | { readonly kind: 'error'; readonly code: string | undefined; readonly message: string };

const SCRIPT = new URL(`./http-worker.${import.meta.url.endsWith('.ts') ? 'ts' : 'js'}`, import.meta.url);
/** Each thread uses about 15 MB and decrypts about 1 GB/s. Half of the cores are left for the guests and Nova. */
const MAX_THREADS = 4;
const IDLE_MS = 60_000;

const threads: { readonly pool: ThreadPool; reads: number }[] = [];

/** Behaves like `readResponse`. */
export async function readOnThread(server: HttpServer, request: GetRequest): Promise<DataResponse | undefined> {
  const { path, headers, signal } = request;
  signal.throwIfAborted();
  const certificates = trustedCertificatesOf(server);
  const { body, head } = await withServerAddresses(server, { signal }, async (addresses, attempt) => {
    const read = startRead({ url: server.url.href, addresses, certificates, path, headers }, signal);
    await unlessAborted(read.connected, attempt).catch((error: unknown) => {
      read.body.destroy();
      throw error;
    });
    return read;
  });
  request.onConnect?.();
  const found = await head;
  if (!found) body.destroy();
  return found && { ...found, body };
}

interface RunningRead {
  readonly connected: Promise<void>;
  readonly head: Promise<Omit<DataResponse, 'body'> | undefined>;
  readonly body: Readable;
}

function startRead(request: Omit<ThreadRequest, 'port'>, signal: AbortSignal): RunningRead {
  const { port1: own, port2: port } = new MessageChannel();
  const connected = Promise.withResolvers<void>();
  const head = Promise.withResolvers<Awaited<RunningRead['head']>>();
  const recycled: ArrayBuffer[] = [];
  const body = new Readable({
    highWaterMark: ONE_BLOCK_AHEAD,
    read() {
      const returned = recycled.splice(0);
      own.postMessage({ recycled: returned } satisfies BlockRequest, returned);
    },
    destroy(error, done) {
      signal.removeEventListener('abort', onAbort);
      own.close();
      done(error);
    },
  });
  const fail = (reason: unknown): void => {
    connected.reject(reason);
    head.reject(reason);
    body.destroy(reason instanceof Error ? reason : new Error(String(reason)));
  };
  const onAbort = (): void => fail(signal.reason);
  head.promise.catch(() => {}); // not awaited if the connection fails
  body.on('error', () => {}); // the consumer also receives the error
  own.on('message', (event: ThreadEvent) => {
    switch (event.kind) {
      case 'connected':
        return connected.resolve();
      case 'head':
        return head.resolve(event.head);
      case 'block':
        lendBlock(event.bytes, (memory) => void recycled.push(memory));
        return void body.push(event.bytes);
      case 'end':
        return void body.push(null);
      case 'error':
        return fail(Object.assign(new Error(event.message), { code: event.code }));
    }
  });
  if (signal.aborted) onAbort();
  else signal.addEventListener('abort', onAbort, { once: true });
  runOnThread({ ...request, port }).catch(fail);
  return { connected: connected.promise, head: head.promise, body };
}

async function runOnThread(request: ThreadRequest): Promise<void> {
  const maxThreads = Math.min(MAX_THREADS, availableParallelism() / 2);
  if (threads.every(({ reads }) => reads > 0) && threads.length < maxThreads) threads.push(createThread());
  const thread = threads.reduce((best, other) => (other.reads < best.reads ? other : best));
  thread.reads += 1;
  try {
    await thread.pool.run(request, { transfer: [request.port] });
  } finally {
    thread.reads -= 1;
  }
}

function createThread(): (typeof threads)[number] {
  const pool = createThreadPool({
    start: () => new Worker(SCRIPT, { name: 'http-worker' }),
    maxThreads: 1,
    tasksPerThread: Infinity,
    diedError: (cause) => new Error('the thread that receives the response has stopped', { cause }),
    idle: { clock: systemClock, timeoutMs: IDLE_MS },
  });
  return { pool, reads: 0 };
}
