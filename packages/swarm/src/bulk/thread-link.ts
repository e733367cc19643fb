import type { MessagePort } from 'node:worker_threads';
import { messageOf } from '@quarry/runtime';
import type { CodedErrorOptions } from '@quarry/runtime';
import { SwarmError } from '../swarm-error.ts';
import type { SwarmErrorCode } from '../swarm-error.ts';

/**
 * Calls between two threads. Laws:
 * - Calls arrive in the order in which they were made.
 * - All of one turn of the event loop travel in one message, because waking a thread costs more than the calls.
 * - Arguments and results are copied. A SwarmError keeps its code and details; other errors keep their message.
 * - When either side has closed, open and later calls reject with SWARM_CLOSED.
 */
export interface ThreadLink {
  /** Adds functions that the other side may call. */
  offer<Own extends Functions<Own>>(functions: Own): void;
  /** The functions of the other side. */
  remote<Other extends Functions<Other>>(): Remote<Other>;
  /**
   * Moves the whole memory of `bytes` to the other thread instead of copying it. All views of it are empty at once.
   * Returns a new one, which must be passed in this turn of the event loop.
   */
  move(bytes: Uint8Array): Uint8Array;
  /** Sends what waits, and closes both sides. */
  close(): void;
}

type Functions<T> = Record<keyof T, (...given: never[]) => unknown>;

export interface Remote<T extends Functions<T>> {
  /** Calls a function without a result. It must not throw. */
  tell<Name extends keyof T & string>(name: Name, ...given: Parameters<T[Name]>): void;
  call<Name extends keyof T & string>(name: Name, ...given: Parameters<T[Name]>): Promise<Awaited<ReturnType<T[Name]>>>;
}

/** An error in a form that can be copied. */
export interface FlatError extends Pick<CodedErrorOptions, 'details' | 'canRetry'> {
  readonly code?: SwarmErrorCode;
  readonly message: string;
  readonly cause?: string | undefined;
}

/** Arrays, because they are copied faster than objects. A call with the id 0 gets no result. */
type Message =
  | readonly [kind: 'call', id: number, name: string, given: unknown[]]
  | readonly [kind: 'result', id: number, result: unknown]
  | readonly [kind: 'error', id: number, error: FlatError];

export function createThreadLink(port: MessagePort): ThreadLink {
  const own: Record<string, (...given: unknown[]) => unknown> = {};
  const open = new Map<number, PromiseWithResolvers<unknown>>();
  let moving: ArrayBuffer[] = [];
  let waiting: Message[] = [];
  let lastId = 0;
  let isClosed = false;

  const flush = (): void => {
    if (waiting.length === 0) return;
    port.postMessage(waiting, moving);
    waiting = [];
    moving = [];
  };
  const send = (message: Message): void => {
    if (!isClosed && waiting.push(message) === 1) setImmediate(flush);
  };
  const answer = async (id: number, name: string, given: unknown[]): Promise<void> => {
    try {
      send(['result', id, await own[name]?.(...given)]);
    } catch (error) {
      send(['error', id, flatten(error)]);
    }
  };
  const receive = (message: Message): void => {
    const id = message[1];
    if (message[0] === 'call')
      return void (id === 0 ? own[message[2]]?.(...message[3]) : answer(id, message[2], message[3]));
    const call = open.get(id);
    open.delete(id);
    if (message[0] === 'result') call?.resolve(message[2]);
    else call?.reject(restore(message[2]));
  };
  const end = (): void => {
    isClosed = true;
    for (const { reject } of open.values()) reject(closedError());
    open.clear();
  };
  port.on('message', (messages: Message[]) => {
    for (const message of messages) receive(message);
  });
  port.on('close', end);

  const remote = {
    tell: (name: string, ...given: unknown[]) => send(['call', 0, name, given]),
    call(name: string, ...given: unknown[]) {
      if (isClosed) return Promise.reject(closedError());
      const call = Promise.withResolvers<unknown>();
      lastId += 1;
      open.set(lastId, call);
      send(['call', lastId, name, given]);
      return call.promise;
    },
  };
  return {
    offer: (functions) => void Object.assign(own, functions),
    remote: <Other extends Functions<Other>>() => remote as Remote<Other>,
    move({ buffer, byteOffset, length }) {
      // Not only in `flush`, or the memory could get a new owner before it leaves.
      const memory = (buffer as ArrayBuffer).transfer();
      if (!isClosed) moving.push(memory);
      return new Uint8Array(memory, byteOffset, length);
    },
    close() {
      flush();
      end();
      port.close();
    },
  };
}

/** Bytes that are cheap to copy to another thread. A view would take all of its memory along. */
export function withoutSurplus(bytes: Uint8Array): Uint8Array {
  return bytes.buffer.byteLength - bytes.length < SURPLUS_BYTES ? bytes : new Uint8Array(bytes);
}

const SURPLUS_BYTES = 1024;

function closedError(): SwarmError {
  return new SwarmError('SWARM_CLOSED', 'the thread for data connections has ended');
}

export function flatten(error: unknown): FlatError {
  if (!(error instanceof SwarmError)) return { message: messageOf(error) };
  const { code, message, details, canRetry, cause } = error;
  return { code, message, details, canRetry, cause: cause === undefined ? undefined : messageOf(cause) };
}

export function restore({ code, message, cause, ...rest }: FlatError): Error {
  if (code === undefined) return new Error(message);
  return new SwarmError(code, message, { ...rest, cause: cause === undefined ? undefined : new Error(cause) });
}
