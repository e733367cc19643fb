/** The thread of `readOnThread`. */
import { on } from 'node:events';
import { createSecureContext, type SecureContext } from 'node:tls';
import { parentPort, type MessagePort } from 'node:worker_threads';
import { errorCode, messageOf } from './coded-error.ts';
import { connectToAddresses } from './connect-to-server.ts';
import type { BlockRequest, ThreadEvent, ThreadRequest } from './http-thread.ts';
import { readResponse } from './read-response.ts';
import { createFreeBlocks } from './received-blocks.ts';

let trust: { readonly certificates: string; readonly context: SecureContext } | undefined;

function contextOf(certificates: string): SecureContext {
  if (trust?.certificates !== certificates)
    trust = { certificates, context: createSecureContext({ ca: [certificates] }) };
  return trust.context;
}

async function receive(request: ThreadRequest, signal: AbortSignal): Promise<void> {
  const { addresses, certificates, port } = request;
  const post = (event: ThreadEvent): void =>
    port.postMessage(event, event.kind === 'block' ? [event.bytes.buffer] : []);
  const requests = on(port, 'message', { signal }) as AsyncIterable<[BlockRequest]>;
  const free = createFreeBlocks();
  try {
    const server = { url: new URL(request.url), addresses, secureContext: () => contextOf(certificates) };
    const get = { ...request, signal, free, onConnect: () => post({ kind: 'connected' }) };
    const response = await readResponse(get, (onread) => connectToAddresses(server, { onread, signal }));
    if (!response) return post({ kind: 'head', head: undefined });
    const { body, ...head } = response;
    post({ kind: 'head', head });
    const blocks = (body as AsyncIterable<Uint8Array<ArrayBuffer>, undefined>)[Symbol.asyncIterator]();
    for await (const [{ recycled }] of requests) {
      for (const memory of recycled) free.give(memory);
      const { value: bytes } = await blocks.next();
      post(bytes ? { kind: 'block', bytes } : { kind: 'end' });
    }
  } catch (error) {
    post({ kind: 'error', code: errorCode(error), message: messageOf(error) });
  }
}

const main = parentPort as MessagePort;
main.on('message', ({ id, task }: { readonly id: number; readonly task: ThreadRequest }) => {
  const closed = new AbortController();
  task.port.once('close', () => {
    closed.abort();
    main.postMessage({ id, reply: undefined });
  });
  void receive(task, closed.signal);
});
main.postMessage('ready');
