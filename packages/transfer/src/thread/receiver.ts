import { errorCode, messageOf } from '@quarry/runtime';
import type { Clock } from '@quarry/runtime';
import type { BlockMemory } from '../block-memory.ts';
import { increase, LIMIT_MS } from '../counters.ts';
import { BLOCK_BYTES, PRIORITIZE, withLength } from '../blocks.ts';
import type { FromThread, JobResult, ReceiveJob } from '../thread-protocol.ts';
import { createResponseReader } from './response-reader.ts';
import type { ResponseEnd } from './response-reader.ts';
import { connectPort } from './connection.ts';
import type { Connection } from './connection.ts';
import type { Dialer } from './dialer.ts';
import type { ByteLimit } from './host-limits.ts';
import { createLinkMeter } from './link-meter.ts';
import { createTargetWriter } from './target-writer.ts';

/** Sends requests and writes the responses to files. Reports exactly one result per job. */
export interface Receiver {
  receive(job: ReceiveJob): void;
  abort(id: number): void;
  /** Raises a job to urgent priority, both locally and at its source. */
  prioritize(id: number): void;
}

interface RunningJob {
  abort(): void;
  prioritize(): void;
}

export interface ReceiverDeps {
  readonly dialer: Dialer;
  readonly download: ByteLimit;
  readonly memory: BlockMemory;
  readonly clock: Clock;
  /** Returns the total time that the thread has spent waiting for events. */
  readonly idleMs: () => number;
  readonly post: (message: FromThread) => void;
}

/** A shared abort reason, because the default one would capture a stack trace for every job. */
const ENDED = new Error('the job has ended');

export function createReceiver(deps: ReceiverDeps): Receiver {
  const jobs = new Map<number, RunningJob>();
  return {
    receive(job) {
      const running = runJob(deps, job, (result) => {
        jobs.delete(job.id);
        deps.post({ kind: 'received', id: job.id, result });
      });
      jobs.set(job.id, running);
    },
    abort: (id) => jobs.get(id)?.abort(),
    prioritize: (id) => jobs.get(id)?.prioritize(),
  };
}

/** `onEnd` is called once, and never before this function returns. */
function runJob(deps: ReceiverDeps, job: ReceiveJob, onEnd: (result: JobResult) => void): RunningJob {
  const { dialer, download, clock } = deps;
  const { peer, route } = job;
  const writer = createTargetWriter(job, deps);
  const reader = createResponseReader(job, writer, clock);
  const noteRead = createLinkMeter(job.counters, deps.idleMs);
  const startedMs = clock.now();
  let connection: Connection | undefined;
  let firstByteMs: number | undefined;
  let writeError: JobResult['writeError'];
  let responseEnd: ResponseEnd | 'failed' | undefined;
  /** Bytes that were received but not yet charged to the download limit. */
  let owedBytes = 0;
  let isCharging = false;
  let isOpen = true;
  let { isUrgent } = job;
  const ended = new AbortController();

  const noteWriteError = (error: unknown): 'failed' => {
    writeError ??= { code: errorCode(error), message: messageOf(error) };
    return 'failed';
  };
  const writing = <T>(work: () => T): T | 'failed' => {
    try {
      return work();
    } catch (error) {
      return noteWriteError(error);
    }
  };
  const finish = (outcome: JobResult['outcome']): void => {
    if (!isOpen) return;
    writing(() => reader.close());
    isOpen = false;
    ended.abort(ENDED);
    const isReusable = (outcome === 'complete' || outcome === 'absent') && !('postMessage' in route);
    if (connection && isReusable) dialer.release(peer, connection);
    else connection?.stream.destroy();
    // The cache may close the file as soon as the job has ended.
    void writer
      .close()
      .catch(noteWriteError)
      .then(() => onEnd({ outcome, firstByteMs, writeError }));
  };
  /**
   * Pauses reading until the download limit has admitted all received bytes, including the last bytes of a response.
   */
  const chargeLimit = async ({ stream }: Connection): Promise<void> => {
    isCharging = true;
    while (owedBytes > 0 && isOpen) {
      const bytes = download.slice(owedBytes);
      const admitted = download.take(bytes, { signal: ended.signal, isUrgent });
      if (admitted) {
        const pausedMs = clock.now();
        stream.pause();
        await admitted.catch(() => {}); // the job has ended
        if (isOpen) increase(job.counters, LIMIT_MS, clock.now() - pausedMs);
      }
      owedBytes -= bytes;
    }
    isCharging = false;
    if (!isOpen) return;
    stream.resume();
    if (responseEnd || stream.closed) finish(responseEnd ?? 'failed');
  };
  const request = (used: Connection, onNoResponse: () => void): void => {
    connection = used;
    used.onBytes = (bytes, length) => {
      if (responseEnd || !isOpen) return void used.stream.destroy();
      firstByteMs ??= clock.now() - startedMs;
      used.receivedBytes += length;
      noteRead(length, reader.isWithinBlock());
      responseEnd = writing(() => reader.read(bytes, length));
      if (isCharging || download.bytesPerSecond < Infinity) owedBytes += length;
      if (isCharging) return;
      // Charge the limit in batches of up to one block. On an additional thread, each charge can be a message to the
      // first thread, which is too expensive for every read.
      if (owedBytes >= download.slice(BLOCK_BYTES) || (responseEnd && owedBytes > 0)) void chargeLimit(used);
      else if (responseEnd) finish(responseEnd);
    };
    used.onClose = () => {
      if (firstByteMs === undefined) onNoResponse();
      else if (!isCharging) finish('failed');
    };
    used.stream.write(withLength(job.request));
    if (isUrgent !== job.isUrgent) used.stream.write(PRIORITIZE);
  };
  const fail = (): void => finish('failed');

  if ('postMessage' in route) request(connectPort(route), fail);
  else {
    const dial = async (): Promise<void> => {
      const dialled = isOpen ? await dialer.dial(peer, route) : undefined;
      if (!dialled) finish('unreachable');
      else if (isOpen) request(dialled, fail);
      else dialer.release(peer, dialled);
    };
    // The source may have just closed the idle connection, so redial if there is no response.
    const idle = dialer.takeIdle(peer);
    if (idle) request(idle, () => void dial());
    else void dial();
  }
  return {
    abort: () => finish('aborted'),
    prioritize() {
      if (!isOpen) return;
      if (!isUrgent) connection?.stream.write(PRIORITIZE);
      isUrgent = true;
      writer.prioritize();
    },
  };
}
