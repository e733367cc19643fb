import { Worker } from 'node:worker_threads';
import type { MessagePort } from 'node:worker_threads';
import { SwarmError } from '@quarry/network/messages';
import { messageOf } from '@quarry/runtime';
import type { Clock, Logger } from '@quarry/runtime';
import type { FromThread, ThreadStart, ToThread } from './thread-protocol.ts';

/** The transfer thread, seen from the main thread. It is started again if it dies. */
export interface TransferThread {
  /** Starts the thread, and resolves to the ports of `listen`. Rejects with SWARM_BAD_ADDRESS. */
  listen(): Promise<readonly number[]>;
  /** Sends the message that begins a stream. Starts the thread if it does not run. */
  begin(message: ToThread, port?: MessagePort): void;
  /** Does nothing if the thread does not run. */
  send(message: ToThread): void;
  close(): Promise<void>;
}

export interface ThreadDeps {
  readonly clock: Clock;
  readonly logger: Logger;
  /** Returns the arguments for a new thread. */
  readonly start: () => ThreadStart;
  readonly onMessage: (message: Exclude<FromThread, { kind: 'listening' }>) => void;
  /** The thread has ended, so it no longer uses any file. */
  readonly onExit: () => void;
}

const RESTART_DELAY_MS = 1000;
/** The script is TypeScript in the sources, and JavaScript after a build or in the bundle. */
const SCRIPT = new URL(`./transfer-worker.${import.meta.url.endsWith('.ts') ? 'ts' : 'js'}`, import.meta.url);

function cannotListen(cause: unknown): SwarmError {
  const message = `cannot open the port for image data: ${messageOf(cause)}. Check network.bulkListen`;
  return new SwarmError('SWARM_BAD_ADDRESS', message, { cause });
}

export function createTransferThread({ clock, logger, start, onMessage, onExit }: ThreadDeps): TransferThread {
  const listening = Promise.withResolvers<readonly number[]>();
  listening.promise.catch(() => {}); // the thread may fail before a caller waits
  let worker: Worker | undefined;
  let hasListened = false;
  let isClosed = false;
  let cancelRestart = (): void => {};

  const run = (): Worker => {
    if (worker) return worker;
    cancelRestart();
    const workerData = start();
    let failure: unknown = 'it was stopped';
    // The thread keeps few objects, and a small young generation stays in the cache of the core.
    worker = new Worker(SCRIPT, { workerData, name: 'transfer', resourceLimits: { maxYoungGenerationSizeMb: 6 } });
    worker.on('error', (error) => (failure = error));
    worker.on('message', (message: FromThread) => {
      if (message.kind !== 'listening') return onMessage(message);
      hasListened = true;
      listening.resolve(message.ports);
    });
    worker.once('exit', () => {
      worker = undefined;
      onExit();
      const hasDataPort = workerData.listen.length > 0;
      if (!hasListened) listening.reject(cannotListen(failure));
      if (isClosed || (hasDataPort && !hasListened)) return;
      logger.error('the transfer thread has ended. Starting it again', { error: messageOf(failure) });
      // Without a data port, the next stream starts the thread.
      if (hasDataPort) cancelRestart = clock.after(RESTART_DELAY_MS, run);
    });
    return worker;
  };

  return {
    listen() {
      run();
      return listening.promise;
    },
    begin(message, port) {
      if (isClosed) port?.close();
      else run().postMessage(message, port ? [port] : []);
    },
    send: (message) => worker?.postMessage(message),
    async close() {
      isClosed = true;
      cancelRestart();
      await worker?.terminate();
    },
  };
}
