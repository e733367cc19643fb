// The thread of one snapshot, in the protocol of ThreadPool. It parses the tables of a user's file, and hashes it.
import { parentPort, workerData } from 'node:worker_threads';
import { errorCode, messageOf } from '@quarry/runtime';
import { createSnapshotWriter } from './snapshot-writer.ts';
import type { SnapshotJob, SnapshotWriter } from './snapshot-writer.ts';

export type SnapshotTask = { readonly sources: Uint32Array; readonly sent: Uint8Array } | { readonly isEnd: true };

const port = parentPort;
if (!port) throw new TypeError('snapshot-worker runs as a worker thread only');
let writer: SnapshotWriter | undefined;
/** The first error. All later tasks get it too, because their chunks would be out of place. */
let error: { readonly code: string | undefined; readonly message: string } | undefined;

port.on('message', ({ id, task }: { readonly id: number; readonly task: SnapshotTask }) => {
  try {
    writer ??= createSnapshotWriter(workerData as SnapshotJob);
    if (error) return port.postMessage({ id, error });
    if ('isEnd' in task) writer.finish();
    else writer.write(task.sources, task.sent);
    port.postMessage({ id, reply: undefined });
  } catch (cause) {
    error ??= { code: errorCode(cause), message: messageOf(cause) };
    port.postMessage({ id, error });
  }
});
port.postMessage('ready');
