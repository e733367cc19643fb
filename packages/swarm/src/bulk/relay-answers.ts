/**
 * The way of an answer through the bulk thread. The bulk thread passes a request to the main thread, gets the buffer
 * with the answer, sends it, and returns the buffer. Further calls are only needed for an upload limit.
 */
import type { PeerId } from '@quarry/content';
import { unlessAborted } from '@quarry/runtime';
import type { Service } from '../network/exchange-server.ts';
import type { Answer, PacedAnswer, Request } from '../ports/network.ts';
import { SwarmError } from '../swarm-error.ts';
import { flatten, restore, withoutSurplus } from './thread-link.ts';
import type { FlatError, ThreadLink } from './thread-link.ts';

/** A PacedAnswer, and how much of its body may be sent at once. */
type RelayedAnswer = readonly [head: Uint8Array, body: Uint8Array, allowedBytes: number, isLent: boolean];

interface InMainThread {
  answer(id: number, peer: PeerId, protocol: string, bytes: Uint8Array): Promise<Uint8Array | RelayedAnswer>;
  /** The connection has ended. */
  abortAnswer(id: number, reason: FlatError): void;
  paceSending(id: number, leftBytes: number): number | Promise<number>;
  answerEnded(id: number, isWhole: boolean, body: Uint8Array | undefined): void;
}

interface InBulkThread {
  /** Without `maxRequestBytes` the protocol is not served any more. */
  serve(protocol: string, maxRequestBytes: number | undefined): void;
}

interface OpenAnswer {
  readonly cancelling: AbortController;
  paced: PacedAnswer | undefined;
}

export interface AnswerRelay {
  /** Serves a protocol on bulk connections, until the returned function is called. */
  serve(service: Service): () => void;
  /** Ends all answers, because the thread has ended. */
  close(): void;
}

/** The half in the main thread. `isAdmitted` is needed because the bulk thread learns of a ban a moment later. */
export function relayAnswers(link: ThreadLink, isAdmitted: (peer: PeerId) => boolean): AnswerRelay {
  const thread = link.remote<InBulkThread>();
  const services = new Map<string, Service>();
  const open = new Map<number, OpenAnswer>();

  const end = (id: number, isWhole: boolean, body?: Uint8Array): void => {
    const paced = open.get(id)?.paced;
    open.delete(id);
    paced?.onEnd?.(isWhole);
    if (body) paced?.release?.(body);
  };
  link.offer<InMainThread>({
    async answer(id, peer, protocol, bytes) {
      const service = services.get(protocol);
      if (!service || !isAdmitted(peer)) throw new SwarmError('SWARM_REFUSED', `${protocol} is not served any more`);
      const current: OpenAnswer = { cancelling: new AbortController(), paced: undefined };
      open.set(id, current);
      try {
        const answer = await service.handler({ peer, bytes, signal: current.cancelling.signal });
        if (answer instanceof Uint8Array) {
          open.delete(id);
          return withoutSurplus(answer);
        }
        current.paced = answer;
        const { head, body, pace, release } = answer;
        const allowedBytes = pace && body.length > 0 ? await pace(body.length) : body.length;
        return [withoutSurplus(head), release ? link.move(body) : withoutSurplus(body), allowedBytes, !!release];
      } catch (error) {
        end(id, false, current.paced?.body);
        throw error;
      }
    },
    abortAnswer: (id, reason) => open.get(id)?.cancelling.abort(restore(reason)),
    paceSending: (id, leftBytes) => open.get(id)?.paced?.pace?.(leftBytes) ?? leftBytes,
    answerEnded: end,
  });
  return {
    serve(service) {
      const { protocol, maxRequestBytes } = service;
      services.set(protocol, service);
      thread.tell('serve', protocol, maxRequestBytes);
      return () => {
        services.delete(protocol);
        thread.tell('serve', protocol, undefined);
      };
    },
    close() {
      for (const [id, { cancelling }] of open) {
        cancelling.abort(new SwarmError('SWARM_CLOSED', 'the network is closed'));
        end(id, false);
      }
    },
  };
}

/** The half in the bulk thread. Returns the services, whose handlers call the main thread. */
export function sendRelayedAnswers(link: ThreadLink): ReadonlyMap<string, Service> {
  const main = link.remote<InMainThread>();
  const services = new Map<string, Service>();
  let lastId = 0;

  const handle = async (protocol: string, { peer, bytes, signal }: Request): Promise<Answer> => {
    const id = (lastId += 1);
    // The signal belongs to this request, so the listener ends with it.
    signal.addEventListener('abort', () => main.tell('abortAnswer', id, flatten(signal.reason)));
    const answer = await main.call('answer', id, peer, protocol, bytes);
    if (answer instanceof Uint8Array) return answer;
    const [head, body, allowedBytes, isLent] = answer;
    return {
      head,
      body,
      pace: (left) =>
        left === body.length ? allowedBytes : unlessAborted(main.call('paceSending', id, left), { signal }),
      onEnd: (isWhole) => main.tell('answerEnded', id, isWhole, isLent ? link.move(body) : undefined),
    };
  };
  link.offer<InBulkThread>({
    serve(protocol, maxRequestBytes) {
      if (maxRequestBytes === undefined) services.delete(protocol);
      else services.set(protocol, { protocol, maxRequestBytes, handler: (request) => handle(protocol, request) });
    },
  });
  return services;
}
