import { Worker } from 'node:worker_threads';
import type { MessagePort } from 'node:worker_threads';
import type { FromThread, ThreadStart, ToThread } from './thread-protocol.ts';

/** One transfer thread, seen from the main thread. */
export interface TransferThread {
  /** `ThreadStart.index`. */
  readonly index: number;
  /** See `ThreadUse`. The code that begins and ends a stream or a connection updates them. */
  streams: number;
  connections: number;
  /** `port` is a port in the message, and moves to the thread. Does nothing if the thread has ended. */
  send(message: ToThread, port?: MessagePort): void;
  stop(): Promise<void>;
}

export interface ThreadListener {
  readonly onMessage: (message: FromThread) => void;
  /** The thread has ended, so it no longer uses any file. `cause`: its error, or a text if it was stopped. */
  readonly onExit: (cause: unknown) => void;
}

/** The script is TypeScript in the sources, and JavaScript after a build or in the bundle. */
const SCRIPT = new URL(`./transfer-worker.${import.meta.url.endsWith('.ts') ? 'ts' : 'js'}`, import.meta.url);

/** @throws Error if the system permits no further thread */
export function startTransferThread(start: ThreadStart, { onMessage, onExit }: ThreadListener): TransferThread {
  const worker = new Worker(SCRIPT, {
    workerData: start,
    transferList: start.toFirst ? [start.toFirst] : [],
    name: `transfer-${start.index + 1}`,
    // The thread keeps few objects, and a small young generation stays in the cache of the core.
    resourceLimits: { maxYoungGenerationSizeMb: 6 },
  });
  let cause: unknown = 'it was stopped';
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
