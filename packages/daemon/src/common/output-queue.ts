import { errorCode } from '@quarry/runtime';
import type { Clock } from '@quarry/runtime';

/** The maximum number of characters queued for the reader, which is a few thousand log lines. */
export const MAX_QUEUED_LENGTH: number = 2 ** 20;
const RETRY_MS = 50;

interface OutputQueueDeps {
  readonly clock: Clock;
  /** Returns the number of bytes written. Throws EAGAIN instead of blocking. */
  readonly write: (bytes: Buffer) => number;
  /** Called with the number of dropped lines once the reader has caught up. */
  readonly onResumed: (lines: number) => void;
}

export type OutputQueue = ReturnType<typeof createOutputQueue>;

/**
 * Creates a queue that writes lines immediately if the reader can accept them, and retries later otherwise. When the
 * queue is full it drops the oldest lines, because the most recent ones explain why a process exited.
 */
export function createOutputQueue({ clock, write, onResumed }: OutputQueueDeps) {
  const lines: string[] = [];
  let queuedLength = 0;
  /** The unwritten part of the current line. It is never dropped on overflow, so the reader receives complete lines. */
  let rest = Buffer.alloc(0);
  let dropped = 0;
  let reported = 0;
  let isRetryPlanned = false;

  const take = (): string => {
    const line = lines.shift() ?? '';
    queuedLength -= line.length;
    return line;
  };
  const isEmpty = (): boolean => rest.length === 0 && lines.length === 0;
  const flush = (): boolean => {
    while (!isEmpty()) {
      if (rest.length === 0) rest = Buffer.from(take());
      try {
        rest = rest.subarray(write(rest));
      } catch (error) {
        if (errorCode(error) === 'EAGAIN') return false;
        rest = Buffer.alloc(0); // the reader is gone
        dropped += 1;
        continue;
      }
      const unreported = dropped - reported;
      if (unreported === 0 || !isEmpty()) continue;
      reported = dropped;
      onResumed(unreported);
    }
    return true;
  };
  const flushOrRetry = (): void => {
    if (flush() || isRetryPlanned) return;
    isRetryPlanned = true;
    clock.after(RETRY_MS, () => {
      isRetryPlanned = false;
      flushOrRetry();
    });
  };
  return {
    add(line: string): void {
      if (line === '') return;
      lines.push(line);
      queuedLength += line.length;
      flushOrRetry();
      while (queuedLength > MAX_QUEUED_LENGTH) {
        take();
        dropped += 1;
      }
    },
    /** Writes as much as the reader currently accepts, and returns whether the queue is empty. */
    flush,
    droppedLines: (): number => dropped,
  };
}
