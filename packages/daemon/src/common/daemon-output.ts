/**
 * Non-blocking stdout and stderr for the daemon, which must never wait for their readers. Writes bypass the thread
 * pool, because a hung thread would prevent the process from exiting, and a hung cache disk would block logging.
 */
import { spawn } from 'node:child_process';
import { fstatSync, readSync, writeSync } from 'node:fs';
import type { Socket } from 'node:net';
import { errorCode, systemClock } from '@quarry/runtime';
import { createOutputQueue } from './output-queue.ts';
import type { OutputQueue } from './output-queue.ts';

type StandardStream = typeof process.stdout | typeof process.stderr;

interface Sink {
  /** Returns the number of bytes written. Throws EAGAIN if the reader's buffer is full. */
  readonly write: (bytes: Buffer) => number;
  /** Closes the output and returns whether all bytes have been delivered. Can be called repeatedly. */
  readonly end: () => boolean;
}

/** How long the process waits on exit for the readers to consume the remaining lines. */
const EXIT_WAIT_MS = 2000;
const EXIT_POLL_MS = 2;

/**
 * Copies its input to its output until the daemon exits, even if the whole service receives a signal. `cat` exits when
 * the disk is full, so the loop restarts it on the next input line.
 */
const RELAY_SCRIPT = `trap '' HUP INT TERM; cat; while IFS= read -r line; do printf '%s\\n' "$line"; cat; done`;

/** Keyed by device and inode, so that two streams with the same reader share a queue and their lines stay in order. */
const outputs = new Map<string, { readonly sink: Sink; readonly queue: OutputQueue }>();

/**
 * Makes all subsequent writes to `process.stdout` and `process.stderr` non-blocking, including writes by libraries.
 * Only the first call has any effect. When a reader catches up, `onResumed` is called with the number of dropped lines.
 */
export function unblockOutput(onResumed: (lines: number) => void): void {
  if (outputs.size > 0) return;
  for (const stream of [process.stderr, process.stdout]) {
    const queue = queueOf(stream, onResumed);
    stream._write = (text: Buffer | string, _encoding, done) => {
      queue.add(text.toString());
      done();
    };
    Object.assign(stream, { _writev: undefined });
  }
  process.on('exit', flushBeforeExit);
}

/** Returns the number of output lines that this process has dropped since startup. */
export function countDroppedLines(): number {
  return outputs.values().reduce((sum, { queue }) => sum + queue.droppedLines(), 0);
}

function queueOf(stream: StandardStream, onResumed: (lines: number) => void): OutputQueue {
  const file = fstatSync(stream.fd, { bigint: true });
  const key = `${file.dev}:${file.ino}`;
  const shared = outputs.get(key);
  if (shared) return shared.queue;
  const sink = file.isFile() || stream.isTTY ? openRelay(stream) : openDirect(stream);
  const queue = createOutputQueue({ clock: systemClock, write: sink.write, onResumed });
  outputs.set(key, { sink, queue });
  return queue;
}

/** Writes directly to a pipe, a socket (such as the journal's) or /dev/null. */
function openDirect(stream: StandardStream): Sink {
  return {
    write(bytes) {
      // Set non-blocking mode before every write, because any process that shares the descriptor can reset it.
      handleOf(stream)?.setBlocking(false);
      return writeSync(stream.fd, bytes);
    },
    end: () => true,
  };
}

/**
 * Writes through a small child process, which blocks instead of the daemon. This is needed because a regular file has
 * no non-blocking mode, and a terminal may share its mode with the user's shell.
 */
function openRelay(stream: StandardStream): Sink {
  const relay = spawn('/bin/sh', ['-c', RELAY_SCRIPT, 'quarry-log'], {
    stdio: ['pipe', stream.fd, 'ignore', 'pipe'],
    cwd: '/',
    env: {},
  });
  relay.on('error', () => {}); // a failed spawn is handled on the next line
  if (relay.pid === undefined) return openDirect(stream);
  const input = relay.stdin as Socket;
  /**
   * This pipe carries no data. It closes when the relay exits, which the exit handler can detect without an event loop.
   */
  const lifeline = relay.stdio[3] as Socket;
  for (const part of [relay, input, lifeline]) part.unref();
  return {
    write: (bytes) => writeSync(fdOf(input), bytes),
    end() {
      input.destroy();
      try {
        return readSync(fdOf(lifeline), Buffer.alloc(1)) === 0;
      } catch (error) {
        return errorCode(error) !== 'EAGAIN';
      }
    },
  };
}

/** Node.js has no public API for a socket's file descriptor or blocking mode. */
function handleOf(socket: Socket): { readonly fd: number; setBlocking(isBlocking: boolean): void } | undefined {
  return Reflect.get(socket, '_handle') ?? undefined;
}

/** Returns an invalid descriptor for a closed socket, so that using it throws. */
function fdOf(socket: Socket): number {
  return handleOf(socket)?.fd ?? -1;
}

/** Synchronous, so that it also works during `process.exit` and after a fatal error. */
function flushBeforeExit(): void {
  const deadlineMs = systemClock.now() + EXIT_WAIT_MS;
  const neverChanged = new Int32Array(new SharedArrayBuffer(Int32Array.BYTES_PER_ELEMENT));
  while (systemClock.now() < deadlineMs) {
    const unfinished = [...outputs.values()].filter(({ queue, sink }) => !(queue.flush() && sink.end()));
    if (unfinished.length === 0) return;
    Atomics.wait(neverChanged, 0, 0, EXIT_POLL_MS);
  }
}
