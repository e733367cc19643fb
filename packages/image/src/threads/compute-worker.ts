// Worker thread for `createCompute`. Posts 'ready' at startup, then responds to each { id, task } with { id, reply } or
// { id, error }.
import { parentPort } from 'node:worker_threads';
import { perform, type ComputeTask } from './compute-tasks.ts';

const port = parentPort;
if (!port) throw new TypeError('compute-worker must run as a worker thread');

port.on('message', ({ id, task }: { readonly id: number; readonly task: ComputeTask }) => {
  answer(id, task);
});
port.postMessage('ready');

function answer(id: number, task: ComputeTask): void {
  try {
    const reply = perform(task);
    const buffer =
      reply instanceof Uint8Array && reply.byteLength === reply.buffer.byteLength ? reply.buffer : undefined;
    port?.postMessage({ id, reply }, buffer instanceof ArrayBuffer ? [buffer] : []);
  } catch (error) {
    port?.postMessage({ id, error });
  }
}
