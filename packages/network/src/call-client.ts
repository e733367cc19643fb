import type { Stream } from '@libp2p/interface';
import type { PeerId } from '@quarry/content';
import { createSemaphore, createStallWatch, unlessAborted } from '@quarry/runtime';
import type { Clock, Semaphore } from '@quarry/runtime';
import { answerHeader, CALL_PROTOCOL, callHeader, MAX_HEADER_BYTES } from './call-messages.ts';
import type { AnswerStatus } from './call-messages.ts';
import type { Answer, CallServer } from './call-server.ts';
import { createFrameDecoder, ENDED, frames, readStream, writeStream } from './frames.ts';
import type { Traffic } from './frames.ts';
import type { NetworkOptions } from './network-options.ts';
import type { Network } from './network.ts';
import { SwarmError } from './swarm-error.ts';

interface ClientDeps {
  readonly self: PeerId;
  readonly clock: Clock;
  readonly traffic: Traffic;
  /** Answers the calls of this host to itself. */
  readonly answer: CallServer['answer'];
  readonly openStream: (peer: PeerId, protocol: string, signal: AbortSignal) => Promise<Stream>;
  /** Aborts when the network closes. */
  readonly closing: AbortSignal;
}

interface Call {
  readonly peer: PeerId;
  readonly name: string;
  readonly request: Uint8Array;
  readonly maxBytes: number;
}

export function createCallClient(deps: ClientDeps, options: NetworkOptions): Network['call'] {
  const { idleTimeoutMs } = options;
  const semaphores = new Map<string, Semaphore>();
  const running = new Set<AbortController>();
  deps.closing.addEventListener('abort', () => {
    for (const ending of running) ending.abort(deps.closing.reason);
  });

  const run = async (call: Call, ending: AbortController): Promise<Answer> => {
    const { peer, name, request } = call;
    const { signal } = ending;
    const watch = createStallWatch(deps.clock, idleTimeoutMs, () => {
      const message = `no data from or to the peer for ${idleTimeoutMs} ms`;
      ending.abort(new SwarmError('SWARM_STALLED', message, { details: { peer, name }, canRetry: true }));
    });
    watch.expect();
    let stream: Stream | undefined;
    try {
      if (peer === deps.self) return await unlessAborted(deps.answer(name, { peer, bytes: request, signal }), ending);
      stream = await deps.openStream(peer, CALL_PROTOCOL, signal);
      return await unlessAborted(exchange(stream, deps.traffic, call, watch.touch), ending);
    } finally {
      watch.stop();
      stream?.abort(ENDED);
    }
  };

  return async (peer, name, request, { maxBytes, signal }) => {
    deps.closing.throwIfAborted();
    signal?.throwIfAborted();
    const call = { peer, name, request, maxBytes };
    const key = `${peer} ${name}`;
    const semaphore = semaphores.get(key) ?? createSemaphore(options.maxCallsPerHandler);
    semaphores.set(key, semaphore);
    const ending = new AbortController();
    const cancel = (): void => ending.abort(signal?.reason);
    signal?.addEventListener('abort', cancel);
    running.add(ending);
    try {
      return bytesOf(call, await semaphore.run(() => run(call, ending), ending));
    } finally {
      running.delete(ending);
      signal?.removeEventListener('abort', cancel);
      if (semaphore.active === 0 && semaphores.get(key) === semaphore) semaphores.delete(key);
    }
  };
}

function exchange(stream: Stream, traffic: Traffic, call: Call, onProgress: () => void): Promise<Answer> {
  return new Promise((resolve, reject) => {
    let status: AnswerStatus | undefined;
    const decode = createFrameDecoder({
      onLength(byteLength) {
        if (status) checkLength(call, byteLength);
        else if (byteLength > MAX_HEADER_BYTES)
          throw new SwarmError('SWARM_BAD_MESSAGE', 'the peer sent an invalid answer');
      },
      onFrame(bytes) {
        if (status) resolve({ status, bytes });
        else status = answerHeader.decode(bytes).status;
      },
    });
    const onChunk = (chunk: Uint8Array): void => {
      onProgress();
      decode(chunk);
    };
    readStream(stream, traffic, { onChunk, onEnd: reject });
    const bytes = frames(callHeader.encode({ name: call.name }), call.request);
    writeStream(stream, traffic, bytes, onProgress).catch(reject);
  });
}

function bytesOf(call: Call, { status, bytes }: Answer): Uint8Array {
  const details = { peer: call.peer, name: call.name };
  if (status === 'refused') {
    const message = `the peer refused the request "${call.name}". It may be busy, or its version of Quarry may not know it`;
    throw new SwarmError('SWARM_REFUSED', message, { details });
  }
  if (status === 'failed')
    throw new SwarmError('SWARM_UNREACHABLE', 'the peer could not answer', { details, canRetry: true });
  checkLength(call, bytes.length);
  return bytes;
}

function checkLength({ peer, name, maxBytes }: Call, byteLength: number): void {
  if (byteLength <= maxBytes) return;
  throw new SwarmError('SWARM_TOO_LARGE', `the answer has ${byteLength} bytes, but at most ${maxBytes} are allowed`, {
    details: { peer, name, byteLength, maxBytes },
  });
}
