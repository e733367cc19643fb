import type { Duplex } from 'node:stream';
import type { PeerId } from '@quarry/content';
import { LENGTH_BYTES, MAX_REQUEST_BYTES, probeResponseBytes } from '../blocks.ts';
import { MAX_THREADS } from '../thread-choice.ts';
import type { ToThread } from '../thread-protocol.ts';
import { createLink } from './compressor.ts';
import { sendResponse } from './send-response.ts';
import type { SegmentResponse, ResponseDeps } from './send-response.ts';

/** Reads requests from authenticated connections and serves them sequentially. */
export interface Sender {
  readonly serve: (client: Client, stream: Duplex) => void;
  handle(message: Extract<ToThread, { kind: 'grant' | 'recall' | 'urgent' | 'quota' }>): void;
  close(connection: number): void;
  disconnect(peer: PeerId): void;
}

interface Client {
  readonly peer: PeerId;
  readonly isLibp2p: boolean;
}

/** Longer than the client's timeout for idle connections. */
const IDLE_MS = 60_000;
/**
 * Maximum number of socket reads per request. A request and its `PRIORITIZE` normally need only a few, so this stops a
 * peer from wasting CPU time with many tiny writes.
 */
const MAX_PIECES_PER_REQUEST = 16;

/** Connection and response IDs are derived from `threadIndex`, so they are unique across running threads. */
export function createSender(threadIndex: number, deps: ResponseDeps): Sender {
  const connections = new Map<number, { readonly peer: PeerId; readonly stream: Duplex }>();
  const responses = new Map<number, SegmentResponse>();
  let lastId = threadIndex;
  const nextId = (): number => (lastId += MAX_THREADS);

  return {
    serve(client, stream) {
      const connection = nextId();
      connections.set(connection, { peer: client.peer, stream });
      deps.post({ kind: 'connected', connection, ...client });
      stream.once('close', () => {
        connections.delete(connection);
        deps.post({ kind: 'closed', connection });
      });
      readRequests(deps, { responses, nextId }, { connection, peer: client.peer, stream });
    },
    handle(message) {
      const response = responses.get(message.id);
      if (!response) return;
      if (message.kind === 'grant') {
        response.grant = message.grant;
        response.isGrantRequested = false;
        deps.compressor.noteSpeed(response.link, message.grant.linkBytesPerSecond);
      } else if (message.kind === 'quota') response.quotaBytes = message.bytes;
      else if (message.kind === 'urgent') response.isUrgent = true;
      else if (response.grant) {
        response.grant = undefined;
        deps.post({ kind: 'returned', id: message.id });
      }
      response.wake();
    },
    close: (connection) => void connections.get(connection)?.stream.destroy(),
    disconnect(peer) {
      for (const connection of connections.values()) if (connection.peer === peer) connection.stream.destroy();
    },
  };
}

/** Serves one connection until it closes. Each response is registered in `responses` while it is in progress. */
function readRequests(
  deps: ResponseDeps,
  { responses, nextId }: { readonly responses: Map<number, SegmentResponse>; readonly nextId: () => number },
  { connection, peer, stream }: { readonly connection: number; readonly peer: PeerId; readonly stream: Duplex },
): void {
  const { clock, limits, post } = deps;
  const close = (): void => void stream.destroy();
  const closed = new AbortController();
  const link = createLink();
  let unread = Buffer.alloc(0);
  let pieces = 0;
  let isServing = false;
  let response: SegmentResponse | undefined;
  let prioritized: SegmentResponse | undefined;
  let cancelIdle = clock.after(IDLE_MS, close);

  /** Consumes empty requests at the start of the unread bytes. See `PRIORITIZE`. */
  const takePrioritize = (): void => {
    while (unread.length >= LENGTH_BYTES && unread.readUInt16BE() === 0) {
      unread = unread.subarray(LENGTH_BYTES);
      if (response && response !== prioritized) post({ kind: 'prioritized', id: response.request.id });
      prioritized = response;
    }
  };
  const serveProbe = async (units: number): Promise<void> => {
    if (stream.writableNeedDrain || !(await limits.admitsProbe(peer))) return close();
    stream.write(Buffer.alloc(probeResponseBytes(units)));
    takePrioritize();
  };
  const serveRequest = async (bytes: Uint8Array): Promise<void> => {
    const id = nextId();
    const request = { kind: 'request', id, connection, request: bytes } as const;
    const state = { grant: undefined, isGrantRequested: false, isUrgent: false, quotaBytes: 0 };
    response = { request, peer, stream, signal: closed.signal, link, ...state, wake: () => {} };
    responses.set(id, response);
    cancelIdle();
    // This call posts the request, which must reach the main thread before any message that raises its priority.
    const sending = sendResponse(deps, response);
    takePrioritize();
    await sending;
    responses.delete(id);
    response = undefined;
    post({ kind: 'served', id });
    if (!stream.destroyed) cancelIdle = clock.after(IDLE_MS, close);
  };
  const serveAll = async (): Promise<void> => {
    while (unread.length >= LENGTH_BYTES && !stream.destroyed) {
      const end = LENGTH_BYTES + unread.readUInt16BE();
      if (end > LENGTH_BYTES + MAX_REQUEST_BYTES) return close();
      if (unread.length < end) return;
      const bytes = new Uint8Array(unread.subarray(LENGTH_BYTES, end));
      unread = unread.subarray(end);
      pieces = 0;
      isServing = true;
      await (bytes.length === 1 ? serveProbe(bytes[0] ?? 0) : serveRequest(bytes));
      isServing = false;
    }
  };

  stream.on('data', (bytes: Uint8Array) => {
    pieces += 1;
    if (pieces > MAX_PIECES_PER_REQUEST) return close();
    if (unread.length + bytes.length > LENGTH_BYTES + MAX_REQUEST_BYTES) return close();
    unread = Buffer.concat([unread, bytes]);
    takePrioritize();
    if (!isServing) void serveAll();
  });
  stream.on('error', () => {}).once('end', close); // errors are handled through 'close'
  stream.once('close', () => {
    cancelIdle();
    closed.abort();
    response?.wake();
  });
}
