import type { PackId } from '@quarry/content';
import { messageOf } from '@quarry/runtime';
import type { Client, ClientTable } from './client-table.ts';
import { dropDamaged, grantChunks } from './grant-chunks.ts';
import type { Answer, GrantDeps } from './grant-chunks.ts';
import { chunkRequest, chunksOfMask } from './segment-messages.ts';
import type { GrantRequest, SenderEvent } from './thread-protocol.ts';
import type { TrafficTable } from './traffic.ts';
import type { TransferDeps } from './transfer-service.ts';
import type { TransferThread } from './transfer-thread.ts';
import type { TransferThreads } from './transfer-threads.ts';

/** The main thread's side of sending: it checks access and hands the file descriptor to a thread. */
export interface SegmentServer {
  handle(event: SenderEvent): void;
  handleThreadExit(thread: TransferThread): void;
  /** Recalls the grants for this pack because chunks have been dropped. The affected responses request new grants. */
  recall(pack: PackId): void;
}

export interface ServerDeps extends GrantDeps, Pick<TransferDeps, 'quota'> {
  readonly threads: Pick<TransferThreads, 'noteStream'>;
  readonly clients: Pick<ClientTable, 'get' | 'move'>;
  readonly traffic: TrafficTable;
}

/**
 * Additional responses to the same peer get normal priority, so a peer gains little by marking all requests as urgent.
 */
const MAX_URGENT_PER_PEER = 4;
/** A shared abort reason, because the default one would capture a stack trace for every request. */
const ENDED = new Error('the response has finished');

export function createSegmentServer(deps: ServerDeps): SegmentServer {
  const { clients, logger } = deps;
  const answers = new Map<number, Answer>();

  /** Starts a response. Returns undefined if the connection is closed instead, to move it to another thread. */
  const begin = ({ id, request: bytes }: GrantRequest, client: Client): Answer | undefined => {
    const request = chunkRequest.decode(bytes);
    const chunks = chunksOfMask(request.mask);
    if (chunks.length === 0) throw new RangeError('the request does not specify any chunks');
    // Never move an urgent request, which would have to wait for a new handshake.
    if (!request.isUrgent && clients.move(client)) return undefined;
    const { owner: peer, isLibp2p } = client;
    const counted = deps.traffic.begin({ peer, direction: 'sentBytes', isLibp2p });
    const urgency = { wantsUrgency: request.isUrgent, isUrgent: false };
    const answer = { id, peer, client, request, chunks, counted, ended: new AbortController(), ...urgency };
    answers.set(id, answer);
    client.isBusy = true;
    client.thread.streams += 1;
    deps.threads.noteStream();
    return answer;
  };
  const end = (answer: Answer): void => {
    answers.delete(answer.id);
    answer.client.isBusy = false;
    answer.client.isReused = true;
    answer.client.thread.streams -= 1;
    answer.returnGrant?.();
    answer.ended.abort(ENDED);
    answer.counted.end();
  };
  const updateUrgency = (answer: Answer): void => {
    if (answer.isUrgent || !answer.wantsUrgency) return;
    const urgent = [...answers.values()].filter(({ isUrgent, peer }) => isUrgent && peer === answer.peer);
    answer.isUrgent = urgent.length < MAX_URGENT_PER_PEER;
    if (answer.isUrgent) answer.client.thread.send({ kind: 'urgent', id: answer.id });
  };
  const refuse = (client: Client, error: unknown): void => {
    logger.debug('rejected a segment request', { peer: client.owner, error: messageOf(error) });
    client.close();
  };
  const beginOrRefuse = (event: GrantRequest): Answer | undefined => {
    const client = clients.get(event.connection);
    if (!client) return undefined;
    try {
      return begin(event, client);
    } catch (error) {
      refuse(client, error);
      return undefined;
    }
  };
  const handle = async (event: SenderEvent, answer: Answer): Promise<void> => {
    if (event.kind === 'request') {
      answer.returnGrant?.();
      updateUrgency(answer);
      await grantChunks(deps, answer, event.answered);
    } else if (event.kind === 'prioritised') {
      answer.wantsUrgency = true;
      updateUrgency(answer);
    } else if (event.kind === 'served') end(answer);
    else if (event.kind === 'returned') answer.returnGrant?.();
    else if (event.kind === 'damaged') await dropDamaged(deps, answer, event.chunks);
    else {
      const { maxBytes, isUrgent } = event;
      const options = { signal: answer.ended.signal, isUrgent, owner: answer.peer };
      const bytes = deps.quota?.isLimited() ? await deps.quota.take(maxBytes, options) : maxBytes;
      answer.client.thread.send({ kind: 'quota', id: answer.id, bytes });
    }
  };

  return {
    handle(event) {
      const answer = answers.get(event.id) ?? (event.kind === 'request' ? beginOrRefuse(event) : undefined);
      if (!answer) return;
      handle(event, answer).catch((error: unknown) => {
        // Once a response has finished, its connection is either closed or carrying the next response, so leave it
        // alone.
        if (!answer.ended.signal.aborted) refuse(answer.client, error);
      });
    },
    handleThreadExit(thread) {
      for (const answer of answers.values()) if (answer.client.thread === thread) end(answer);
    },
    recall(pack) {
      for (const { id, client, request, returnGrant } of answers.values())
        if (returnGrant && request.pack === pack) client.thread.send({ kind: 'recall', id });
    },
  };
}
