import { hasChunk, segmentChunks, type PackId } from '@quarry/content';
import { messageOf } from '@quarry/runtime';
import type { Client, ClientTable } from './client-table.ts';
import { AWAITS_UPLOAD, countOf } from './counters.ts';
import { dropDamaged, grantChunks } from './grant-chunks.ts';
import type { SegmentResponse, GrantDeps } from './grant-chunks.ts';
import { chunkRequest, chunksOfMask } from './segment-messages.ts';
import type { GrantRequest, SenderEvent } from './thread-protocol.ts';
import type { TrafficTable } from './traffic.ts';
import type { Recipient, TransferDeps } from './transfer-service.ts';
import type { TransferThread } from './transfer-thread.ts';
import type { TransferThreads } from './transfer-threads.ts';

/** The main thread's side of sending: it checks access and hands the file descriptor to a thread. */
export interface SegmentServer {
  handle(event: SenderEvent): void;
  handleThreadExit(thread: TransferThread): void;
  /** Recalls the grants for this pack because chunks have been dropped. The affected responses request new grants. */
  recall(pack: PackId): void;
  recipients(): readonly Recipient[];
}

export interface ServerDeps extends GrantDeps, Pick<TransferDeps, 'quota' | 'onRecipient'> {
  readonly threads: Pick<TransferThreads, 'noteStream'>;
  readonly clients: Pick<ClientTable, 'get' | 'move'>;
  readonly traffic: TrafficTable;
}

/**
 * Maximum number of urgent responses per peer. Further ones get normal priority, so a peer gains little by marking all
 * requests as urgent.
 */
const MAX_URGENT_PER_PEER = 4;
/** A shared abort reason, because the default one would capture a stack trace for every request. */
const ENDED = new Error('the response has finished');

export function createSegmentServer(deps: ServerDeps): SegmentServer {
  const { clients, logger } = deps;
  const responses = new Map<number, SegmentResponse>();
  const awaitingQuota = new WeakSet<SegmentResponse>();

  /** Starts a response. Returns undefined if the connection is closed instead, to move it to another thread. */
  const begin = ({ id, request: bytes }: GrantRequest, client: Client): SegmentResponse | undefined => {
    const request = chunkRequest.decode(bytes);
    const chunks = chunksOfMask(request.mask);
    if (chunks.length === 0) throw new RangeError('the request does not specify any chunks');
    // Never move an urgent request, which would have to wait for a new handshake.
    if (!request.isUrgent && clients.move(client)) return undefined;
    const { owner: peer, isLibp2p } = client;
    const counted = deps.traffic.begin({ peer, direction: 'sentBytes', isLibp2p });
    const urgency = { wantsUrgency: request.isUrgent, isUrgent: false };
    const response = { id, peer, client, request, chunks, counted, ended: new AbortController(), ...urgency };
    responses.set(id, response);
    client.isBusy = true;
    client.thread.streams += 1;
    deps.threads.noteStream();
    deps.onRecipient?.();
    return response;
  };
  const end = (response: SegmentResponse): void => {
    responses.delete(response.id);
    response.client.isBusy = false;
    response.client.isReused = true;
    response.client.thread.streams -= 1;
    response.returnGrant?.();
    response.ended.abort(ENDED);
    response.counted.end();
  };
  const updateUrgency = (response: SegmentResponse): void => {
    if (response.isUrgent || !response.wantsUrgency) return;
    const urgent = [...responses.values()].filter(({ isUrgent, peer }) => isUrgent && peer === response.peer);
    response.isUrgent = urgent.length < MAX_URGENT_PER_PEER;
    if (response.isUrgent) response.client.thread.send({ kind: 'urgent', id: response.id });
  };
  const refuse = (client: Client, error: unknown): void => {
    logger.debug('rejected a segment request', { peer: client.owner, error: messageOf(error) });
    client.close();
  };
  const beginOrRefuse = (event: GrantRequest): SegmentResponse | undefined => {
    const client = clients.get(event.connection);
    if (!client) return undefined;
    try {
      return begin(event, client);
    } catch (error) {
      refuse(client, error);
      return undefined;
    }
  };
  const handle = async (event: SenderEvent, response: SegmentResponse): Promise<void> => {
    if (event.kind === 'request') {
      response.returnGrant?.();
      updateUrgency(response);
      await grantChunks(deps, response, event.servedChunks);
    } else if (event.kind === 'prioritized') {
      response.wantsUrgency = true;
      updateUrgency(response);
    } else if (event.kind === 'served') end(response);
    else if (event.kind === 'returned') response.returnGrant?.();
    else if (event.kind === 'damaged') await dropDamaged(deps, response, event.chunks);
    else {
      const { maxBytes, isUrgent } = event;
      const options = { signal: response.ended.signal, isUrgent, owner: response.peer };
      awaitingQuota.add(response);
      const bytes = deps.quota?.isLimited() ? await deps.quota.take(maxBytes, options) : maxBytes;
      awaitingQuota.delete(response);
      response.client.thread.send({ kind: 'quota', id: response.id, bytes });
    }
  };
  const findAwaited = (response: SegmentResponse): Recipient['awaits'] => {
    const { counted, descriptor, request, chunks } = response;
    if (countOf(counted.counters, AWAITS_UPLOAD) > 0) return 'upload';
    if (awaitingQuota.has(response)) return 'quota';
    const present = deps.cache.present(request.pack);
    if (!descriptor || !present) return 'data';
    const { first } = segmentChunks(descriptor.chunkCount, request.segment);
    return chunks.every((chunk) => hasChunk(present, first + chunk)) ? undefined : 'data';
  };

  return {
    recipients: () => Array.from(responses.values(), (each) => ({ peer: each.peer, awaits: findAwaited(each) })),
    handle(event) {
      const response = responses.get(event.id) ?? (event.kind === 'request' ? beginOrRefuse(event) : undefined);
      if (!response) return;
      handle(event, response).catch((error: unknown) => {
        // Close the connection only if the response is still running. After it has finished, the connection may be
        // carrying the next response.
        if (!response.ended.signal.aborted) refuse(response.client, error);
      });
    },
    handleThreadExit(thread) {
      for (const response of responses.values()) if (response.client.thread === thread) end(response);
    },
    recall(pack) {
      for (const { id, client, request, returnGrant } of responses.values())
        if (returnGrant && request.pack === pack) client.thread.send({ kind: 'recall', id });
    },
  };
}
