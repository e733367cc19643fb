import { closeSync } from 'node:fs';
import { MessageChannel } from 'node:worker_threads';
import type { MessagePort } from 'node:worker_threads';
import { SwarmError } from '@quarry/network/messages';
import { messageOf } from '@quarry/runtime';
import type { Clock, Logger } from '@quarry/runtime';
import { isSpreading, leastUsed, loadAt, mayEnd, NO_LOAD, shouldMove, threadsWanted } from './thread-choice.ts';
import type { Load } from './thread-choice.ts';
import type { FromThread, ThreadStart, ToThread } from './thread-protocol.ts';
import { startTransferThread } from './transfer-thread.ts';
import type { TransferThread } from './transfer-thread.ts';

/**
 * The pool of transfer threads. The first thread owns the data port and the host-wide limits, and is restarted if it
 * dies. Additional threads start under load, and stop when they are idle or when the first thread exits.
 */
export interface TransferThreads {
  /**
   * Starts the first thread and resolves to the ports of `listen`. Rejects with SWARM_BAD_ADDRESS if it cannot listen.
   */
  listen(): Promise<readonly number[]>;
  /** Returns the first thread, starting it if necessary. Do not call this after `close`. */
  first(): TransferThread;
  /** Returns the thread for a new stream. This is the first thread unless the load is heavy. */
  choose(): TransferThread;
  /** Call this after starting a stream. The load is then measured until all streams have finished. */
  noteStream(): void;
  /** Whether a connection on this thread should move to another thread. */
  shouldLeave(thread: TransferThread): boolean;
  /** Sends a message to every running thread. */
  broadcast(message: ToThread): void;
  close(): Promise<void>;
}

export interface ThreadsDeps {
  readonly clock: Clock;
  readonly logger: Logger;
  readonly cores: number;
  /** Returns the arguments for a new thread. */
  readonly start: () => Omit<ThreadStart, 'index' | 'toFirst'>;
  /** Returns the uncompressed bytes sent and received by all threads. */
  readonly totalBytes: () => number;
  readonly onMessage: (thread: TransferThread, message: Exclude<FromThread, { kind: 'ready' | 'socket' }>) => void;
  /** Called when a thread has exited and no longer uses any files. */
  readonly onExit: (thread: TransferThread) => void;
}

const RESTART_DELAY_MS = 1000;
/** After an additional thread fails, no new one is started for this long. */
const FAILURE_PAUSE_MS = 60_000;
const MEASURE_EVERY_MS = 100;

type State = 'starting' | 'ready' | 'ending';

function cannotListen(cause: unknown): SwarmError {
  const message = `cannot listen on the data port: ${messageOf(cause)}. It is the --listen port plus one, unless --bulk-listen is set. Choose another port (0 selects a free one)`;
  return new SwarmError('SWARM_BAD_ADDRESS', message, { cause });
}

export function createTransferThreads(deps: ThreadsDeps): TransferThreads {
  return new ThreadSet(deps);
}

class ThreadSet implements TransferThreads {
  readonly #deps: ThreadsDeps;
  /** Ordered from least to most recently chosen, so equally loaded threads are used round-robin. */
  readonly #states = new Map<TransferThread, State>();
  readonly #listening = Promise.withResolvers<readonly number[]>();
  #first: TransferThread | undefined;
  #load: Load = NO_LOAD;
  #pausedUntilMs = -Infinity;
  #hasListened = false;
  #isClosed = false;
  #cancelRestart: (() => void) | undefined;
  #cancelMeasuring: (() => void) | undefined;

  constructor(deps: ThreadsDeps) {
    this.#deps = deps;
    this.#listening.promise.catch(() => {}); // the thread may fail before anyone awaits this
  }

  listen(): Promise<readonly number[]> {
    this.first();
    return this.#listening.promise;
  }

  first(): TransferThread {
    this.#cancelRestart?.();
    return (this.#first ??= this.#start(0, undefined));
  }

  choose(): TransferThread {
    return this.#choose('stream') ?? this.first();
  }

  noteStream(): void {
    if (!this.#isClosed) this.#adjust();
  }

  shouldLeave(thread: TransferThread): boolean {
    return shouldMove(thread, this.#open());
  }

  broadcast(message: ToThread): void {
    for (const thread of this.#states.keys()) thread.send(message);
  }

  async close(): Promise<void> {
    this.#isClosed = true;
    this.#cancelRestart?.();
    this.#cancelMeasuring?.();
    await Promise.all([...this.#states.keys()].map((thread) => this.#stop(thread)));
  }

  /** The threads that accept new work. */
  #open(): TransferThread[] {
    const ready = [...this.#states.keys()].filter((thread) => this.#states.get(thread) === 'ready');
    return isSpreading(this.#load) ? ready : ready.filter((thread) => thread === this.#first);
  }

  #choose(work: 'stream' | 'connection'): TransferThread | undefined {
    const thread = leastUsed(this.#open(), work);
    if (thread && this.#states.delete(thread)) this.#states.set(thread, 'ready');
    return thread;
  }

  /** Measures the load and starts or stops threads. Repeats while any stream or additional thread is running. */
  #adjust(): void {
    const { clock, totalBytes } = this.#deps;
    this.#load = loadAt(this.#load, clock.now(), totalBytes());
    const threads = [...this.#states.keys()];
    const streams = threads.reduce((sum, thread) => sum + thread.streams, 0);
    for (let index = 1; index < threadsWanted(this.#load, streams, this.#deps.cores); index += 1)
      if (!threads.some((thread) => thread.index === index)) this.#startExtra(index);
    for (const [thread, state] of this.#states)
      if (state === 'ready' && thread !== this.#first && mayEnd(this.#load, thread)) void this.#stop(thread);
    if (streams === 0 && threads.every((thread) => thread === this.#first)) return;
    this.#cancelMeasuring ??= clock.after(MEASURE_EVERY_MS, () => {
      this.#cancelMeasuring = undefined;
      this.#adjust();
    });
  }

  #startExtra(index: number): void {
    if (!this.#first || this.#deps.clock.now() < this.#pausedUntilMs) return;
    const { port1, port2 } = new MessageChannel();
    try {
      this.#start(index, port1);
      this.#first.send({ kind: 'join', port: port2 }, port2);
    } catch (error) {
      port2.close();
      this.#noteFailure(error);
    }
  }

  #start(index: number, toFirst: MessagePort | undefined): TransferThread {
    const start = { ...this.#deps.start(), index, toFirst };
    const thread = startTransferThread(start, {
      onMessage: (message) => this.#handle(thread, message),
      onExit: (cause) => {
        const wasStopped = this.#states.get(thread) === 'ending';
        this.#states.delete(thread);
        if (index === 0) this.#handleExitOfFirst(cause, start.listen.length > 0);
        else if (!wasStopped) this.#noteFailure(cause);
        this.#deps.onExit(thread);
      },
    });
    this.#states.set(thread, 'starting');
    return thread;
  }

  #stop(thread: TransferThread): Promise<void> {
    this.#states.set(thread, 'ending');
    return thread.stop();
  }

  #handle(thread: TransferThread, message: FromThread): void {
    if (message.kind === 'socket') {
      const chosen = this.#choose('connection');
      if (chosen) chosen.send(message);
      else closeSync(message.fd);
    } else if (message.kind === 'ready') {
      if (this.#states.get(thread) === 'starting') this.#states.set(thread, 'ready');
      this.#hasListened = true;
      this.#listening.resolve(message.ports);
    } else this.#deps.onMessage(thread, message);
  }

  #handleExitOfFirst(cause: unknown, hasDataPort: boolean): void {
    const { clock, logger } = this.#deps;
    this.#first = undefined;
    // Stop the other threads, which cannot enforce the limits without the first one.
    for (const thread of this.#states.keys()) void this.#stop(thread);
    if (!this.#hasListened) this.#listening.reject(cannotListen(cause));
    if (this.#isClosed || (hasDataPort && !this.#hasListened)) return;
    logger.error('transfer thread exited; restarting it', { error: messageOf(cause) });
    // Without a data port, the thread is restarted lazily by the next stream.
    if (hasDataPort) this.#cancelRestart = clock.after(RESTART_DELAY_MS, () => void this.first());
  }

  #noteFailure(cause: unknown): void {
    const { clock, logger } = this.#deps;
    this.#pausedUntilMs = clock.now() + FAILURE_PAUSE_MS;
    logger.error('additional transfer thread failed; the remaining threads take over its work', {
      error: messageOf(cause),
    });
  }
}
