import { Worker } from 'node:worker_threads';
import type { MessagePort } from 'node:worker_threads';
import type { FromThread, ThreadStart, ToThread } from './thread-protocol.ts';

/** The main thread's handle to one transfer thread. */
export interface TransferThread {
  /** `ThreadStart.index`. */
  readonly index: number;
  /** See `ThreadUse`. Updated by the code that opens and closes streams and connections. */
  streams: number;
  connections: number;
  /**
   * Sends a message to the thread, or does nothing if the thread has exited. If the message contains a port, also pass
   * it as `port` to transfer it.
   */
  send(message: ToThread, port?: MessagePort): void;
  stop(): Promise<void>;
}

export interface ThreadListener {
  readonly onMessage: (message: FromThread) => void;
  /**
   * Called when the thread has exited and no longer uses any files. `cause` is the thread's error, or a string if the
   * thread was stopped.
   */
  readonly onExit: (cause: unknown) => void;
}

/** The worker script is TypeScript when run from source, and JavaScript in a build or the bundle. */
const SCRIPT = new URL(`./transfer-worker.${import.meta.url.endsWith('.ts') ? 'ts' : 'js'}`, import.meta.url);

/** @throws Error if the system does not allow another thread */
export function startTransferThread(start: ThreadStart, { onMessage, onExit }: ThreadListener): TransferThread {
  const worker = new Worker(SCRIPT, {
    workerData: start,
    transferList: start.toFirst ? [start.toFirst] : [],
    name: `transfer-${start.index + 1}`,
    // The thread retains few objects, and a small young generation fits in the CPU core's cache.
    resourceLimits: { maxYoungGenerationSizeMb: 6 },
  });
  let cause: unknown = 'the thread was stopped';
  let hasEnded = false;
  worker.on('error', (error) => (cause = error));
  worker.on('message', onMessage);
  worker.once('exit', () => {
    hasEnded = true;
    onExit(cause);
  });
  return {
    index: start.index,
    streams: 0,
    connections: 0,
    send(message, port) {
      if (hasEnded) port?.close();
      else worker.postMessage(message, port ? [port] : []);
    },
    stop: async () => void (await worker.terminate()),
  };
}
