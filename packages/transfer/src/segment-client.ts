import { segmentChunks } from '@quarry/content';
import type { WriteTarget, PeerId, SegmentResult } from '@quarry/content';
import { setRecent } from '@quarry/runtime';
import { LIMIT_MS, PLAIN_BYTES, sumOf, VERIFY_MS, WIRE_PLAIN, WIRE_ZSTD, WRITE_MS } from './counters.ts';
import { endpointsOf } from './data-addresses.ts';
import { memoryTarget } from './memory-target.ts';
import { probeSource } from './probe-source.ts';
import { openLibp2p, runJob } from './run-job.ts';
import type { ClientDeps, ClientState, Stream } from './run-job.ts';
import { segmentKey } from './segment-layout.ts';
import type { JobResult } from './thread-protocol.ts';
import type { TransferStats, TransferService } from './transfer-service.ts';
import type { TransferThread } from './transfer-thread.ts';
import { MAX_PEERS } from './thread-protocol.ts';

/** The main thread's side of receiving: it obtains the write target, chooses the route, and retries failed requests. */
export interface SegmentClient extends Pick<TransferService, 'receive' | 'probe'> {
  handleResult(id: number, result: JobResult): void;
  handleThreadExit(thread: TransferThread): void;
  /** Stops all streams from a peer with the outcome `failed`. */
  disconnect(peer: PeerId): void;
  stats(): Pick<TransferStats, 'badPieces' | 'receivedStreams' | 'fallbacks'>;
  /** Stops all streams with the outcome `aborted`, and resolves once the chunks that they received are cached. */
  close(): Promise<void>;
}

/** The abort reason that `disconnect` uses to stop a stream. */
const DISCONNECTED = Symbol('disconnected');

export function createSegmentClient(deps: ClientDeps): SegmentClient {
  const { arrivals, clock } = deps;
  const state: ClientState = {
    jobs: new Map(),
    suspects: new Map(),
    unreachable: new Map(),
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
      const unknown = { relayed: undefined, job: undefined, firstByteMs: undefined };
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
      const sum = (index: number): number => sumOf(stream.attempts, index);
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
        done.catch(() => {}), // the error is delivered to the caller
      );
      const prioritize = (): void => {
        stream.isUrgent = true;
        stream.job?.thread.send({ kind: 'prioritize', id: stream.job.id });
      };
      return { receivedBytes: () => sum(PLAIN_BYTES), soFar: () => resultOf('aborted'), prioritize, done };
    },
    probe: (source, { signal }) => probeSource(deps, state, source, AbortSignal.any([signal, closing.signal])),
    handleResult: (id, result) => state.jobs.get(id)?.finish(result),
    handleThreadExit(thread) {
      for (const job of state.jobs.values()) if (job.thread === thread) job.finish({ outcome: 'failed' });
    },
    disconnect(peer) {
      for (const { request, stop } of running.keys()) if (request.source.peer === peer) stop.abort(DISCONNECTED);
    },
    stats: () => ({ badPieces: state.badPieces, fallbacks: state.fallbacks, receivedStreams: running.size }),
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
      deps.logger.warn('received a corrupt chunk; requiring the peer to verify its chunks from now on', {
        peer: source.peer,
      });
      setRecent(state.suspects, source.peer, true, MAX_PEERS);
    } else if (outcome === 'recalled') {
      // The cache recalls a write target when it is complete, when the cache closes, or when another stream replaces
      // this one.
      if (deps.arrivals.streams.get(stream.key) !== stream) break;
    } else return outcome === 'broken' ? 'corrupt' : outcome;
  }
  return 'aborted';
}
