import type { Duplex } from 'node:stream';
import type { PeerId } from '@quarry/content';
import { createRequestLimit } from '@quarry/network/messages';
import { increase, REFUSED } from '../counters.ts';
import { LENGTH_BYTES, MAX_REQUEST_BYTES, probeAnswerBytes } from '../records.ts';
import type { ToThread } from '../thread-protocol.ts';
import { createLink } from './compressor.ts';
import { addWithin } from './connection-table.ts';
import type { Incoming } from './connection-table.ts';
import { sendAnswer } from './send-answer.ts';
import type { Answer, AnswerDeps } from './send-answer.ts';

/** Reads requests from authenticated connections, and answers them one after the other. */
export interface Sender {
  readonly serve: (client: Client, stream: Duplex) => void;
  handle(message: Extract<ToThread, { kind: 'grant' | 'recall' | 'refuse' | 'quota' }>): void;
  disconnect(peer: PeerId): void;
}

interface Client {
  readonly peer: PeerId;
  readonly isLibp2p: boolean;
}

/**
 * TCP shares a link between connections, so a peer gets only as many as a tracker can assign to it: four streams, and
 * eight urgent ones. Each connection uses one buffer while it sends.
 */
const CLIENTS = { maxPerOwner: 12, maxTotal: 2048 };
/** Longer than the time for which a client keeps an idle connection. */
const IDLE_MS = 60_000;
/** Probes do not wait for the limits on sending, so their number is limited for each peer. */
const PROBES = { burst: 128, perSecond: 4 };
/** Further answers to one peer are not urgent. So a peer gains little if it calls all its requests urgent. */
const MAX_URGENT_PER_PEER = 4;
/** A request and its `PRIORITISE` arrive in a few pieces. Each further piece would cost time, and a peer nothing. */
const MAX_PIECES_PER_REQUEST = 16;

export function createSender(shared: Omit<AnswerDeps, 'sending'>): Sender {
  const deps = { ...shared, sending: new Set<Answer>() };
  const { clock, post } = deps;
  const connections = new Set<Client & Incoming>();
  const answers = new Map<number, Answer>();
  const admitsProbe = createRequestLimit(clock, PROBES);
  let lastId = 0;

  const prioritise = (answer: Answer): void => {
    if (answer.isUrgent) return;
    const urgent = [...answers.values()].filter((each) => each.isUrgent && each.request.peer === answer.request.peer);
    answer.isUrgent = urgent.length < MAX_URGENT_PER_PEER;
  };

  const serve: Sender['serve'] = (client, stream) => {
    const connection = { ...client, owner: client.peer, isBusy: false, close: () => void stream.destroy() };
    const closed = new AbortController();
    const { signal } = closed;
    const link = createLink();
    let unread = Buffer.alloc(0);
    let pieces = 0;
    let answer: Answer | undefined;
    let cancelIdle = clock.after(IDLE_MS, connection.close);

    /** Removes empty requests from the start of the unread bytes. See `PRIORITISE`. */
    const takePrioritise = (): void => {
      while (unread.length >= LENGTH_BYTES && unread.readUInt16BE() === 0) {
        unread = unread.subarray(LENGTH_BYTES);
        if (answer && connection.isBusy) prioritise(answer);
      }
    };
    const answerRequests = async (): Promise<void> => {
      while (unread.length >= LENGTH_BYTES && !stream.destroyed) {
        const end = LENGTH_BYTES + unread.readUInt16BE();
        if (end > LENGTH_BYTES + MAX_REQUEST_BYTES) return connection.close();
        if (unread.length < end) return;
        const id = (lastId += 1);
        const bytes = new Uint8Array(unread.subarray(LENGTH_BYTES, end));
        const request = { kind: 'request', id, peer: client.peer, isLibp2p: client.isLibp2p, request: bytes } as const;
        unread = unread.subarray(end);
        pieces = 0;
        if (bytes.length === 1) {
          if (stream.writableNeedDrain || !admitsProbe(client.peer)) return connection.close();
          stream.write(Buffer.alloc(probeAnswerBytes(bytes[0] ?? 0)));
          takePrioritise();
          continue;
        }
        const state = { grant: undefined, isGrantRequested: false, isUrgent: false, quotaBytes: 0 };
        answer = { request, stream, signal, link, ...state, wake: () => {} };
        answers.set(id, answer);
        connection.isBusy = true;
        cancelIdle();
        takePrioritise();
        await sendAnswer(deps, answer);
        answers.delete(id);
        post({ kind: 'served', id });
        connection.isBusy = false;
        if (!stream.destroyed) cancelIdle = clock.after(IDLE_MS, connection.close);
      }
    };
    stream.on('data', (bytes: Uint8Array) => {
      pieces += 1;
      if (pieces > MAX_PIECES_PER_REQUEST) return connection.close();
      if (unread.length + bytes.length > LENGTH_BYTES + MAX_REQUEST_BYTES) return connection.close();
      unread = Buffer.concat([unread, bytes]);
      takePrioritise();
      if (!connection.isBusy) void answerRequests();
    });
    stream.on('error', () => {}).once('end', connection.close); // 'close' follows an error
    stream.once('close', () => {
      cancelIdle();
      connections.delete(connection);
      closed.abort();
      answer?.wake();
    });
    increase(deps.counters, REFUSED, addWithin(connections, connection, CLIENTS));
  };

  return {
    serve,
    handle(message) {
      const answer = answers.get(message.id);
      if (!answer) return;
      if (message.kind === 'grant') {
        answer.grant = message.grant;
        answer.isGrantRequested = false;
        deps.compressor.noteSpeed(answer.link, message.grant.linkBytesPerSecond);
        if (message.grant.isUrgent) prioritise(answer);
      } else if (message.kind === 'quota') answer.quotaBytes = message.bytes;
      else if (message.kind === 'refuse') answer.stream.destroy();
      else if (answer.grant) {
        answer.grant = undefined;
        post({ kind: 'returned', id: message.id });
      }
      answer.wake();
    },
    disconnect(peer) {
      for (const connection of connections) if (connection.peer === peer) connection.close();
    },
  };
}
