// The thread of createImageHasher. Returns the buffer of each HashTask, and the digest after { finish }.
import { parentPort, workerData } from 'node:worker_threads';
import { createHashing, type HashTask } from './hash-tasks.ts';

const port = parentPort;
if (!port) throw new TypeError('hash-worker runs as a worker thread only');
const { algorithm } = workerData as { readonly algorithm: string };
const hashing = createHashing(algorithm);

port.on('message', (message: HashTask | { readonly finish: true }) => {
  if ('finish' in message) {
    port.postMessage({ digest: hashing.digest() });
    port.close();
    return;
  }
  hashing.add(message);
  if ('bytes' in message) port.postMessage({ buffer: message.bytes }, [message.bytes]);
  else port.postMessage({ buffer: undefined });
});
