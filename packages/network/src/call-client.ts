import type { Stream } from '@libp2p/interface';
import type { PeerId } from '@quarry/content';
import { createKeyedSemaphore, createStallWatch, unlessAborted } from '@quarry/runtime';
import type { Clock } from '@quarry/runtime';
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
  /** Handles calls that this host makes to itself. */
  readonly answer: CallServer['answer'];
  readonly openStream: (peer: PeerId, protocol: string, signal: AbortSignal) => Promise<Stream>;
  /** Aborted when the network closes. */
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
  const runLimited = createKeyedSemaphore(options.maxCallsPerHandler);
  const running = new Set<AbortController>();
  deps.closing.addEventListener('abort', () => {
    for (const controller of running) controller.abort(deps.closing.reason);
  });

  const run = async (call: Call, controller: AbortController): Promise<Answer> => {
    const { peer, name, request } = call;
    const { signal } = controller;
    const watch = createStallWatch(deps.clock, idleTimeoutMs, () => {
      const message = `no data sent to or received from the peer for ${idleTimeoutMs} ms`;
      controller.abort(new SwarmError('SWARM_STALLED', message, { details: { peer, name }, canRetry: true }));
    });
    watch.expect();
    let stream: Stream | undefined;
    try {
      if (peer === deps.self)
        return await unlessAborted(deps.answer(name, { peer, bytes: request, signal }), { signal });
      stream = await deps.openStream(peer, CALL_PROTOCOL, signal);
      return await unlessAborted(exchange(stream, deps.traffic, call, watch.touch), { signal });
    } finally {
      watch.stop();
      stream?.abort(ENDED);
    }
  };

  return async (peer, name, request, { maxBytes, signal }) => {
    deps.closing.throwIfAborted();
    signal?.throwIfAborted();
    const call = { peer, name, request, maxBytes };
    const controller = new AbortController();
    const cancel = (): void => controller.abort(signal?.reason);
    signal?.addEventListener('abort', cancel);
    running.add(controller);
    try {
      return bytesOf(
        call,
        await runLimited(`${peer} ${name}`, () => run(call, controller), { signal: controller.signal }),
      );
    } finally {
      running.delete(controller);
      signal?.removeEventListener('abort', cancel);
    }
  };
}

/** Sends a request and reads the response. Each consists of two frames: a header and a body. */
function exchange(stream: Stream, traffic: Traffic, call: Call, onProgress: () => void): Promise<Answer> {
  return new Promise((resolve, reject) => {
    let header: { readonly status: AnswerStatus } | undefined;
    const decode = createFrameDecoder({
      onLength(byteLength) {
        if (header) checkLength(call, byteLength);
        else if (byteLength > MAX_HEADER_BYTES)
          throw new SwarmError('SWARM_BAD_MESSAGE', 'the peer sent an invalid response');
      },
      onFrame(bytes) {
        if (header) resolve({ status: header.status, bytes });
        else header = answerHeader.decode(bytes);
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
    const message = `the peer refused the request "${call.name}". It may be busy, or its version of Quarry may not support the request`;
    throw new SwarmError('SWARM_REFUSED', message, { details });
  }
  if (status === 'failed')
    throw new SwarmError('SWARM_UNREACHABLE', 'the peer failed to handle the request', { details, canRetry: true });
  checkLength(call, bytes.length);
  return bytes;
}

function checkLength({ peer, name, maxBytes }: Call, byteLength: number): void {
  if (byteLength <= maxBytes) return;
  throw new SwarmError(
    'SWARM_TOO_LARGE',
    `the response is ${byteLength} bytes, which exceeds the limit of ${maxBytes}`,
    {
      details: { peer, name, byteLength, maxBytes },
    },
  );
}
