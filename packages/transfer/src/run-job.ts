import type { MessagePort } from 'node:worker_threads';
import { makePackProof, segmentChunks } from '@quarry/content';
import type { ChunkFiles, PeerId, SegmentRequest, SegmentSource } from '@quarry/content';
import { messageOf, setRecent } from '@quarry/runtime';
import type { Clock, Logger } from '@quarry/runtime';
import type { Arrival, Arrivals, RelayedFile } from './arrivals.ts';
import { countOf, LINK_BYTES, LINK_MS } from './counters.ts';
import type { Counters } from './counters.ts';
import { addSample, linkSpeedOf, NO_PACE } from './pace.ts';
import type { Pace } from './pace.ts';
import { portOf } from './port-stream.ts';
import { layoutOf } from './segment-layout.ts';
import { chunkRequest, maskOf, SEGMENT_PROTOCOL } from './segment-messages.ts';
import { MAX_PEERS } from './thread-protocol.ts';
import type { JobResult, ReceiveJob } from './thread-protocol.ts';
import type { TrafficTable } from './traffic.ts';
import type { TransferDeps } from './transfer-service.ts';
import type { TransferThread } from './transfer-thread.ts';
import type { TransferThreads } from './transfer-threads.ts';

export interface ClientDeps {
  readonly self: PeerId;
  readonly files: ChunkFiles;
  readonly network: TransferDeps['network'];
  readonly threads: Pick<TransferThreads, 'first' | 'choose' | 'noteStream'>;
  readonly arrivals: Arrivals;
  readonly traffic: TrafficTable;
  readonly clock: Clock;
  readonly logger: Logger;
}

export interface Stream extends Arrival {
  readonly request: SegmentRequest;
  readonly key: string;
  readonly stop: AbortController;
  readonly signal: AbortSignal;
  /** One set of counters per attempt. */
  readonly attempts: Counters[];
  readonly startedMs: number;
  isUrgent: boolean;
  /** The job that a thread is currently running for this stream. */
  job: { readonly id: number; readonly thread: TransferThread } | undefined;
  firstByteMs: number | undefined;
  /** Time that the cache spent flushing the chunks and updating its index. */
  commitMs: number;
}

export interface ClientState {
  readonly jobs: Map<number, { readonly thread: TransferThread; readonly finish: (result: JobResult) => void }>;
  /** Peers that have sent a corrupt chunk. */
  readonly suspects: Map<PeerId, true>;
  /** Peers whose data port did not respond to the last connection attempt. */
  readonly unreachable: Map<PeerId, true>;
  /** The measured link speed from each source. */
  readonly links: Map<PeerId, Pace>;
  lastId: number;
  badPieces: number;
  fallbacks: number;
}

/** Opens a libp2p stream to the source. Returns undefined if the source is unreachable. */
export async function openLibp2p(
  { network, logger }: ClientDeps,
  source: SegmentSource,
  signal: AbortSignal,
): Promise<MessagePort | undefined> {
  try {
    await network.dial(source.peer, source.addresses, { signal });
    return portOf(await network.openBytes(source.peer, SEGMENT_PROTOCOL, { signal }));
  } catch (error) {
    logger.debug('cannot reach a source over libp2p', { peer: source.peer, error: messageOf(error) });
    return undefined;
  }
}

/**
 * Sends one request. Resolves once no thread is using the write target anymore, and rejects if writing to it failed.
 */
export async function runJob(
  deps: ClientDeps,
  state: ClientState,
  stream: Stream,
  attempt: Pick<ReceiveJob, 'route' | 'target'> & { readonly isChecked: boolean; readonly signal: AbortSignal },
): Promise<JobResult['outcome']> {
  const { threads, arrivals } = deps;
  const { route, target, isChecked, signal } = attempt;
  const { source, descriptor, segment, into, skipsMissing = false } = stream.request;
  const { isUrgent } = stream;
  const { peer } = source;
  const port = 'postMessage' in route ? route : undefined;
  if (signal.aborted) {
    port?.close();
    return 'aborted';
  }
  const { id: pack, secret } = descriptor;
  const proof = secret ? makePackProof(secret, { requester: deps.self, server: peer }) : new Uint8Array(0);
  const fields = { pack, segment, mask: maskOf(target.isWanted), proof, isChecked, isUrgent, skipsMissing };
  const linkBytesPerSecond = linkSpeedOf(state.links.get(peer) ?? NO_PACE);
  const request = new Uint8Array(chunkRequest.encode({ ...fields, linkBytesPerSecond }));
  const layout = layoutOf(descriptor, segmentChunks(descriptor.chunkCount, segment));
  const counted = deps.traffic.begin({ peer, direction: 'receivedBytes', isLibp2p: port !== undefined });
  const { counters } = counted;
  const id = (state.lastId += 1);
  // Urgent and fallback streams use the first thread, which is the most likely to have an open connection and remembers
  // which data ports are unreachable.
  const thread = isUrgent || port || state.unreachable.has(peer) ? threads.first() : threads.choose();
  const abort = (): void => thread.send({ kind: 'abort', id });
  const delayMs = deps.clock.now() - stream.startedMs;
  const file = { target, writes: new Int32Array(new SharedArrayBuffer(Int32Array.BYTES_PER_ELEMENT)) };
  const relayed: RelayedFile = { file, recalls: new Set() };
  const job = { id, peer, route, request, layout, ...file, into, isUrgent, counters };
  stream.attempts.push(counters);
  const { outcome, firstByteMs, writeError } = await new Promise<JobResult>((resolve) => {
    const finish = (result: JobResult): void => {
      state.jobs.delete(id);
      thread.streams -= 1;
      stream.relayed = undefined;
      stream.job = undefined;
      resolve(result);
    };
    state.jobs.set(id, { thread, finish });
    thread.streams += 1;
    thread.send({ kind: 'receive', job }, port);
    threads.noteStream();
    signal.addEventListener('abort', abort, { once: true });
    stream.relayed = relayed;
    stream.job = { id, thread };
    arrivals.notify(pack);
  });
  signal.removeEventListener('abort', abort);
  // Wait for all relaying responses to release the file. The cache may close it after this call, and the file
  // descriptor may then be reused for another file.
  await Promise.all([...relayed.recalls].map((recall) => recall()));
  if (outcome === 'unreachable') setRecent(state.unreachable, peer, true, MAX_PEERS);
  else if (!port && firstByteMs !== undefined) state.unreachable.delete(peer);
  counted.end();
  const measured = { ms: countOf(counters, LINK_MS), bytes: countOf(counters, LINK_BYTES) };
  setRecent(state.links, peer, addSample(state.links.get(peer) ?? NO_PACE, measured), MAX_PEERS);
  if (firstByteMs !== undefined) stream.firstByteMs ??= delayMs + firstByteMs;
  if (writeError) throw Object.assign(new Error(writeError.message), { code: writeError.code });
  return outcome;
}
