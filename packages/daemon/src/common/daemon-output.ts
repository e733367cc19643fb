/**
 * The standard output and error of a daemon, which never waits for their readers. No write uses the thread pool: a
 * thread that hangs would prevent the exit, and a cache whose disk hangs would silence the log.
 */
import { spawn } from 'node:child_process';
import { fstatSync, readSync, writeSync } from 'node:fs';
import type { Socket } from 'node:net';
import { errorCode, systemClock } from '@quarry/runtime';
import { createOutputQueue } from './output-queue.ts';
import type { OutputQueue } from './output-queue.ts';

type StandardStream = typeof process.stdout | typeof process.stderr;

interface Sink {
  /** Returns the number of bytes that it wrote. Throws EAGAIN if the reader has no room. */
  readonly write: (bytes: Buffer) => number;
  /** Ends the output. Returns whether all bytes have arrived, and can be called again. */
  readonly end: () => boolean;
}

/** Maximum time that the exit waits for the readers to take the last lines. */
const EXIT_WAIT_MS = 2000;
const EXIT_POLL_MS = 2;

/**
 * Copies its input until the daemon has ended, also if the whole service gets a signal. `cat` ends on a full disk, so
 * the next line starts it again.
 */
const RELAY_SCRIPT = `trap '' HUP INT TERM; cat; while IFS= read -r line; do printf '%s\\n' "$line"; cat; done`;

/** By device and inode: two streams with the same reader share a queue, which keeps their order. */
const outputs = new Map<string, { readonly sink: Sink; readonly queue: OutputQueue }>();

/**
 * Makes all later writes to `process.stdout` and `process.stderr` return at once, also those of libraries. Only the
 * first call has an effect. `onResumed` gets the number of dropped lines when a reader has caught up.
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

/** Number of lines that this process has dropped since its start. */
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

/** For a pipe, a socket such as the journal's, or /dev/null. */
function openDirect(stream: StandardStream): Sink {
  return {
    write(bytes) {
      // All processes that have inherited the descriptor share this flag, and each of them can change it.
      handleOf(stream)?.setBlocking(false);
      return writeSync(stream.fd, bytes);
    },
    end: () => true,
  };
}

/**
 * A file has no non-blocking mode, and a terminal may share its mode with the user's shell. So a small child process
 * writes to them, and waits in place of the daemon.
 */
function openRelay(stream: StandardStream): Sink {
  const relay = spawn('/bin/sh', ['-c', RELAY_SCRIPT, 'quarry-log'], {
    stdio: ['pipe', stream.fd, 'ignore', 'pipe'],
    cwd: '/',
    env: {},
  });
  relay.on('error', () => {}); // the next line handles a failed start
  if (relay.pid === undefined) return openDirect(stream);
  const input = relay.stdin as Socket;
  /** Carries no data. It closes when the relay ends, which the exit can see without an event loop. */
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

/** Node.js has no public access to the descriptor of a socket, or to its blocking mode. */
function handleOf(socket: Socket): { readonly fd: number; setBlocking(isBlocking: boolean): void } | undefined {
  return Reflect.get(socket, '_handle') ?? undefined;
}

/** Returns an invalid descriptor for a closed socket, so that its use throws. */
function fdOf(socket: Socket): number {
  return handleOf(socket)?.fd ?? -1;
}

/** Synchronous, so that it also works in `process.exit` and after a fatal error. */
function flushBeforeExit(): void {
  const deadlineMs = systemClock.now() + EXIT_WAIT_MS;
  const neverChanged = new Int32Array(new SharedArrayBuffer(Int32Array.BYTES_PER_ELEMENT));
  while (systemClock.now() < deadlineMs) {
    const unfinished = [...outputs.values()].filter(({ queue, sink }) => !(queue.flush() && sink.end()));
    if (unfinished.length === 0) return;
    Atomics.wait(neverChanged, 0, 0, EXIT_POLL_MS);
  }
}
