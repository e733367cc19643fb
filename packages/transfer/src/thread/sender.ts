import type { Duplex } from 'node:stream';
import type { PeerId } from '@quarry/content';
import { LENGTH_BYTES, MAX_REQUEST_BYTES, probeAnswerBytes } from '../records.ts';
import { MAX_THREADS } from '../thread-choice.ts';
import type { ToThread } from '../thread-protocol.ts';
import { createLink } from './compressor.ts';
import { sendAnswer } from './send-answer.ts';
import type { Answer, AnswerDeps } from './send-answer.ts';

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
 * A request and its `PRIORITIZE` normally arrive in a few reads. The cap stops a peer from wasting CPU time with many
 * tiny writes.
 */
const MAX_PIECES_PER_REQUEST = 16;

/** Connection and response IDs are derived from `threadIndex`, so they are unique across running threads. */
export function createSender(threadIndex: number, deps: AnswerDeps): Sender {
  const connections = new Map<number, { readonly peer: PeerId; readonly stream: Duplex }>();
  const answers = new Map<number, Answer>();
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
      readRequests(deps, { answers, nextId }, { connection, peer: client.peer, stream });
    },
    handle(message) {
      const answer = answers.get(message.id);
      if (!answer) return;
      if (message.kind === 'grant') {
        answer.grant = message.grant;
        answer.isGrantRequested = false;
        deps.compressor.noteSpeed(answer.link, message.grant.linkBytesPerSecond);
      } else if (message.kind === 'quota') answer.quotaBytes = message.bytes;
      else if (message.kind === 'urgent') answer.isUrgent = true;
      else if (answer.grant) {
        answer.grant = undefined;
        deps.post({ kind: 'returned', id: message.id });
      }
      answer.wake();
    },
    close: (connection) => void connections.get(connection)?.stream.destroy(),
    disconnect(peer) {
      for (const connection of connections.values()) if (connection.peer === peer) connection.stream.destroy();
    },
  };
}

/** Serves one connection until it closes. Each response is registered in `responses` while it is in progress. */
function readRequests(
  deps: AnswerDeps,
  { answers, nextId }: { readonly answers: Map<number, Answer>; readonly nextId: () => number },
  { connection, peer, stream }: { readonly connection: number; readonly peer: PeerId; readonly stream: Duplex },
): void {
  const { clock, limits, post } = deps;
  const close = (): void => void stream.destroy();
  const closed = new AbortController();
  const link = createLink();
  let unread = Buffer.alloc(0);
  let pieces = 0;
  let isAnswering = false;
  let answer: Answer | undefined;
  let prioritised: Answer | undefined;
  let cancelIdle = clock.after(IDLE_MS, close);

  /** Consumes empty requests at the start of the unread bytes. See `PRIORITIZE`. */
  const takePrioritise = (): void => {
    while (unread.length >= LENGTH_BYTES && unread.readUInt16BE() === 0) {
      unread = unread.subarray(LENGTH_BYTES);
      if (answer && answer !== prioritised) post({ kind: 'prioritised', id: answer.request.id });
      prioritised = answer;
    }
  };
  const answerProbe = async (units: number): Promise<void> => {
    if (stream.writableNeedDrain || !(await limits.admitsProbe(peer))) return close();
    stream.write(Buffer.alloc(probeAnswerBytes(units)));
    takePrioritise();
  };
  const answerRequest = async (bytes: Uint8Array): Promise<void> => {
    const id = nextId();
    const request = { kind: 'request', id, connection, request: bytes } as const;
    const state = { grant: undefined, isGrantRequested: false, isUrgent: false, quotaBytes: 0 };
    answer = { request, peer, stream, signal: closed.signal, link, ...state, wake: () => {} };
    answers.set(id, answer);
    cancelIdle();
    // This call posts the request, which must reach the main thread before any message that raises its priority.
    const sending = sendAnswer(deps, answer);
    takePrioritise();
    await sending;
    answers.delete(id);
    answer = undefined;
    post({ kind: 'served', id });
    if (!stream.destroyed) cancelIdle = clock.after(IDLE_MS, close);
  };
  const answerAll = async (): Promise<void> => {
    while (unread.length >= LENGTH_BYTES && !stream.destroyed) {
      const end = LENGTH_BYTES + unread.readUInt16BE();
      if (end > LENGTH_BYTES + MAX_REQUEST_BYTES) return close();
      if (unread.length < end) return;
      const bytes = new Uint8Array(unread.subarray(LENGTH_BYTES, end));
      unread = unread.subarray(end);
      pieces = 0;
      isAnswering = true;
      await (bytes.length === 1 ? answerProbe(bytes[0] ?? 0) : answerRequest(bytes));
      isAnswering = false;
    }
  };

  stream.on('data', (bytes: Uint8Array) => {
    pieces += 1;
    if (pieces > MAX_PIECES_PER_REQUEST) return close();
    if (unread.length + bytes.length > LENGTH_BYTES + MAX_REQUEST_BYTES) return close();
    unread = Buffer.concat([unread, bytes]);
    takePrioritise();
    if (!isAnswering) void answerAll();
  });
  stream.on('error', () => {}).once('end', close); // errors are handled through 'close'
  stream.once('close', () => {
    cancelIdle();
    closed.abort();
    answer?.wake();
  });
}
