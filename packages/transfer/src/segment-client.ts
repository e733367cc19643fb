import type { MessagePort } from 'node:worker_threads';
import { makePackProof, segmentChunks } from '@quarry/content';
import type { ChunkFiles, WriteTarget, PeerId, SegmentRequest, SegmentResult, SegmentSource } from '@quarry/content';
import { messageOf, setRecent } from '@quarry/runtime';
import type { Clock, Logger } from '@quarry/runtime';
import type { Arrival, Arrivals } from './arrivals.ts';
import {
  countOf,
  LIMIT_MS,
  LINK_BYTES,
  LINK_MS,
  PLAIN_BYTES,
  VERIFY_MS,
  WIRE_PLAIN,
  WIRE_ZSTD,
  WRITE_MS,
} from './counters.ts';
import type { Counters } from './counters.ts';
import { endpointsOf } from './data-addresses.ts';
import { memoryTarget } from './memory-target.ts';
import { addSample, linkSpeedOf, NO_PACE } from './pace.ts';
import type { Pace } from './pace.ts';
import { portOf } from './port-stream.ts';
import { layoutOf, segmentKey } from './segment-layout.ts';
import { chunkRequest, maskOf, SEGMENT_PROTOCOL } from './segment-messages.ts';
import type { JobResult, ReceiveJob } from './thread-protocol.ts';
import type { TrafficTable } from './traffic.ts';
import type { ProbeResult, TransferDeps, TransferFigures, TransferService } from './transfer-service.ts';
import type { TransferThread } from './transfer-thread.ts';
import { MAX_PEERS } from './thread-protocol.ts';

/** The main thread's part of receiving: it gets the write target, chooses the route, and repeats failed requests. */
export interface SegmentClient extends Pick<TransferService, 'receive' | 'probe'> {
  handleResult(id: number, result: JobResult): void;
  handleThreadExit(): void;
  /** Ends the streams from a peer as `failed`. */
  disconnect(peer: PeerId): void;
  figures(): Pick<TransferFigures, 'badPieces' | 'receivedStreams' | 'fallbacks'>;
  /** Ends all streams as `aborted`, and resolves when their chunks are present. */
  close(): Promise<void>;
}

export interface ClientDeps {
  readonly self: PeerId;
  readonly files: ChunkFiles;
  readonly network: TransferDeps['network'];
  readonly thread: Pick<TransferThread, 'begin' | 'send'>;
  readonly arrivals: Arrivals;
  readonly traffic: TrafficTable;
  readonly clock: Clock;
  readonly logger: Logger;
}

interface Stream extends Arrival {
  readonly request: SegmentRequest;
  readonly key: string;
  readonly stop: AbortController;
  readonly signal: AbortSignal;
  /** The counters of each attempt. */
  readonly attempts: Counters[];
  readonly startedMs: number;
  isUrgent: boolean;
  /** The job that the thread runs now. */
  jobId: number | undefined;
  firstByteMs: number | undefined;
  /** Time in which the store flushed the chunks and updated its index. */
  commitMs: number;
}

interface ClientState {
  readonly jobs: Map<number, (result: JobResult) => void>;
  /** Peers that have sent a wrong chunk. */
  readonly suspects: Map<PeerId, true>;
  /** The measured speed of the link from each source. */
  readonly links: Map<PeerId, Pace>;
  lastId: number;
  badPieces: number;
  fallbacks: number;
}

/** The reason with which `disconnect` stops a stream. */
const DISCONNECTED = Symbol('disconnected');
/** Time that a probe waits for a libp2p stream. */
const PROBE_OPEN_MS = 3000;

export function createSegmentClient(deps: ClientDeps): SegmentClient {
  const { arrivals, clock } = deps;
  const state: ClientState = {
    jobs: new Map(),
    suspects: new Map(),
    links: new Map(),
    lastId: 0,
    badPieces: 0,
    fallbacks: 0,
  };
  const running = new Map<Stream, Promise<unknown>>();
  const closing = new AbortController();

  return {
    receive(request, options) {
      const stop = new AbortController();
      if (closing.signal.aborted) stop.abort();
      const key = segmentKey(request.descriptor.id, request.segment);
      const signal = AbortSignal.any([options.signal, stop.signal]);
      const unknown = { isWanted: undefined, jobId: undefined, firstByteMs: undefined };
      const stream: Stream = {
        ...unknown,
        request,
        chunks: request.chunks,
        isUrgent: request.isUrgent === true,
        key,
        stop,
        signal,
        attempts: [],
        commitMs: 0,
        startedMs: clock.now(),
      };
      const sum = (index: number): number => stream.attempts.reduce((all, each) => all + countOf(each, index), 0);
      if (!request.into) arrivals.streams.set(key, stream);
      const resultOf = (outcome: SegmentResult['outcome']): SegmentResult => ({
        outcome,
        plainBytes: sum(PLAIN_BYTES),
        wireBytes: sum(WIRE_PLAIN) + sum(WIRE_ZSTD),
        firstByteMs: stream.firstByteMs,
        limitMs: sum(LIMIT_MS),
        verifyMs: sum(VERIFY_MS),
        writeMs: sum(WRITE_MS) + stream.commitMs,
      });
      const done = runStream(deps, state, stream)
        .then((outcome) => resultOf(outcome === 'aborted' && signal.reason === DISCONNECTED ? 'failed' : outcome))
        .finally(() => {
          running.delete(stream);
          if (arrivals.streams.get(key) === stream) arrivals.streams.delete(key);
          arrivals.notify(request.descriptor.id);
        });
      running.set(
        stream,
        done.catch(() => {}), // the caller gets the error
      );
      const prioritise = (): void => {
        stream.isUrgent = true;
        if (stream.jobId !== undefined) deps.thread.send({ kind: 'prioritise', id: stream.jobId });
      };
      return { receivedBytes: () => sum(PLAIN_BYTES), soFar: () => resultOf('aborted'), prioritise, done };
    },
    probe: (source, { signal }) => probe(deps, state, source, AbortSignal.any([signal, closing.signal])),
    handleResult: (id, result) => state.jobs.get(id)?.(result),
    handleThreadExit() {
      for (const finish of state.jobs.values()) finish({ outcome: 'failed' });
    },
    disconnect(peer) {
      for (const { request, stop } of running.keys()) if (request.source.peer === peer) stop.abort(DISCONNECTED);
    },
    figures: () => ({ badPieces: state.badPieces, fallbacks: state.fallbacks, receivedStreams: running.size }),
    async close() {
      closing.abort();
      for (const { stop } of running.keys()) stop.abort();
      await Promise.all(running.values());
    },
  };
}

async function runStream(deps: ClientDeps, state: ClientState, stream: Stream): Promise<SegmentResult['outcome']> {
  const { request, signal } = stream;
  const { source, descriptor, segment, chunks, into } = request;
  const endpoints = endpointsOf(source, deps.network.hostOf(source.peer));
  const wanted = { ...segmentChunks(descriptor.chunkCount, segment), chunks };
  let isLibp2p = endpoints.length === 0;
  while (!signal.aborted) {
    const isChecked = state.suspects.has(source.peer);
    let outcome = 'complete' as JobResult['outcome'] | 'recalled';
    let writtenAtMs: number | undefined;
    const write = async (target: WriteTarget, recall: { readonly signal: AbortSignal }): Promise<void> => {
      const either = AbortSignal.any([signal, recall.signal]);
      const route = isLibp2p ? await openLibp2p(deps, source, either) : endpoints;
      outcome = route ? await runJob(deps, state, stream, { route, target, isChecked, signal: either }) : 'failed';
      if (either.aborted && (outcome === 'aborted' || !route)) outcome = 'recalled';
      writtenAtMs = deps.clock.now();
    };
    const filling = into
      ? write(memoryTarget(request), { signal })
      : deps.files.fill(descriptor.id, wanted, write, { signal });
    await filling.catch((error: unknown) => {
      if (error !== signal.reason) throw error;
      outcome = 'aborted';
    });
    if (writtenAtMs !== undefined) stream.commitMs += deps.clock.now() - writtenAtMs;
    if (outcome === 'unreachable') {
      state.fallbacks += 1;
      isLibp2p = true;
    } else if (outcome === 'mismatch') {
      state.badPieces += 1;
      if (isChecked) return 'corrupt';
      deps.logger.warn('a peer sent a damaged chunk. It must check its chunks from now on', { peer: source.peer });
      setRecent(state.suspects, source.peer, true, MAX_PEERS);
    } else if (outcome === 'recalled') {
      // The store recalls a target if it is complete, or closes, or if another stream replaces this one.
      if (deps.arrivals.streams.get(stream.key) !== stream) break;
    } else return outcome === 'broken' ? 'corrupt' : outcome;
  }
  return 'aborted';
}

async function probe(
  deps: ClientDeps,
  state: ClientState,
  source: SegmentSource,
  signal: AbortSignal,
): Promise<ProbeResult> {
  const { peer } = source;
  const run = (route: ReceiveJob['route'], port?: MessagePort): Promise<JobResult['outcome']> => {
    const id = (state.lastId += 1);
    return new Promise<JobResult['outcome']>((resolve) => {
      state.jobs.set(id, ({ outcome }) => resolve(outcome));
      deps.thread.begin({ kind: 'probe', job: { id, peer, route } }, port);
    }).finally(() => state.jobs.delete(id));
  };
  if (signal.aborted) return 'unknown';
  const endpoints = endpointsOf(source, deps.network.hostOf(peer));
  let outcome = endpoints.length > 0 ? await run(endpoints) : 'unreachable';
  if (outcome === 'complete') return 'ok';
  if (outcome === 'unreachable') {
    const late = new AbortController();
    const cancel = deps.clock.after(PROBE_OPEN_MS, () => late.abort());
    const port = await openLibp2p(deps, source, AbortSignal.any([signal, late.signal])).finally(cancel);
    if (signal.aborted) port?.close();
    else if (port) outcome = await run(port, port);
  }
  if (outcome === 'complete') return endpoints.length > 0 ? 'fallback' : 'ok';
  if (outcome === 'absent') return 'stalled';
  return outcome === 'unreachable' ? outcome : 'unknown';
}

async function openLibp2p(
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

/** Sends one request. Resolves when the thread no longer uses the target, and rejects if it could not write. */
async function runJob(
  deps: ClientDeps,
  state: ClientState,
  stream: Stream,
  attempt: Pick<ReceiveJob, 'route' | 'target'> & { readonly isChecked: boolean; readonly signal: AbortSignal },
): Promise<JobResult['outcome']> {
  const { thread, arrivals } = deps;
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
  const abort = (): void => thread.send({ kind: 'abort', id });
  const delayMs = deps.clock.now() - stream.startedMs;
  stream.attempts.push(counters);
  const { outcome, firstByteMs, writeError } = await new Promise<JobResult>((resolve) => {
    state.jobs.set(id, (result) => {
      state.jobs.delete(id);
      stream.isWanted = undefined;
      stream.jobId = undefined;
      resolve(result);
    });
    const job = { id, peer, route, request, key: stream.key, layout, target, into, isUrgent, counters };
    thread.begin({ kind: 'receive', job }, port);
    signal.addEventListener('abort', abort, { once: true });
    stream.isWanted = target.isWanted;
    stream.jobId = id;
    arrivals.notify(pack);
  });
  signal.removeEventListener('abort', abort);
  counted.end();
  const measured = { ms: countOf(counters, LINK_MS), bytes: countOf(counters, LINK_BYTES) };
  setRecent(state.links, peer, addSample(state.links.get(peer) ?? NO_PACE, measured), MAX_PEERS);
  if (firstByteMs !== undefined) stream.firstByteMs ??= delayMs + firstByteMs;
  if (writeError) throw Object.assign(new Error(writeError.message), { code: writeError.code });
  return outcome;
}
