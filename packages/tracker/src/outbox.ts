import type { MessageStream } from '@quarry/network';
import type { Clock } from '@quarry/runtime';
import { batchMessage, HEARTBEAT_MS, MAX_PART_BYTES, MAX_PARTS } from './stream-messages.ts';
import type { Part } from './stream-messages.ts';

/** Buffers outgoing updates or notices and sends them in as few batches as the size limits allow. */
export interface Outbox {
  add(part: Part): void;
  flush(): void;
  /** Sends a heartbeat if nothing was sent for `HEARTBEAT_MS`. */
  tick(): void;
}

export function createOutbox(stream: MessageStream, clock: Clock): Outbox {
  let parts: Part[] = [];
  let bytes = 0;
  let sentAtMs = clock.now();
  const send = (): void => {
    const batch = batchMessage.encode({ parts });
    parts = [];
    bytes = 0;
    sentAtMs = clock.now();
    stream.send(batch);
  };
  return {
    add(part) {
      parts.push(part);
      bytes += part.body.length;
      if (bytes >= MAX_PART_BYTES || parts.length >= MAX_PARTS) send();
    },
    flush: () => {
      if (parts.length > 0) send();
    },
    tick() {
      if (clock.now() - sentAtMs >= HEARTBEAT_MS) send();
    },
  };
}

/** Creates two connected in-memory streams, for a host that uses its own tracker. */
export function createStreamPair(): readonly [MessageStream, MessageStream] {
  type Events = Parameters<MessageStream['listen']>[0];
  const listeners = [Promise.withResolvers<Events>(), Promise.withResolvers<Events>()] as const;
  let isClosed = false;
  const close = (): void => {
    if (isClosed) return;
    isClosed = true;
    for (const { promise } of listeners) void promise.then((events) => events.onClose());
  };
  const end = (own: 0 | 1, other: 0 | 1): MessageStream => ({
    send: (message) => {
      if (!isClosed) void listeners[other].promise.then((events) => events.onMessage(message));
    },
    listen: (events) => listeners[own].resolve(events),
    close,
  });
  return [end(0, 1), end(1, 0)];
}
