/** Bounds the time that a seeder waits for other hosts. After that it reads the origin. */
import type { Abortable, Clock } from '@quarry/runtime';
import { SeederError } from '../seeder-error.ts';

/** Time that hosts may still be late. All attempts for one image share it, so more offers gain an attacker no time. */
export interface Slack {
  leftMs: number;
  /** Whether a download waits for the image now. */
  readonly isAwaited: () => boolean;
}

export interface PacedOptions extends Abortable {
  /** Reports further bytes that have arrived. */
  readonly onBytes: (bytes: number) => void;
  /** Reports that the transfer waits behind others of this seeder. That time does not count. */
  readonly onQueued: () => void;
}

/** Less than the time for which a host waits for a seeder without progress. */
export const MAX_SLACK_MS = 20_000;
/** Hosts that send more slowly use up the slack. */
const MIN_BYTES_PER_SECOND = 2 ** 20;
const MIN_AWAITED_BYTES_PER_SECOND = 8 * 2 ** 20;
const TICK_MS = 1000;

/** The slack after one tick in which `bytes` have arrived. */
export function slackAfterTick(leftMs: number, bytes: number, isAwaited: boolean): number {
  const earnedMs = (1000 * bytes) / (isAwaited ? MIN_AWAITED_BYTES_PER_SECOND : MIN_BYTES_PER_SECOND);
  return Math.min(MAX_SLACK_MS, leftMs - TICK_MS + earnedMs);
}

/** Runs `work`, and aborts it with SEEDER_BAD_OFFER when the slack is used up. */
export async function withinSlack<T>(
  clock: Clock,
  slack: Slack,
  { signal, onBytes }: Pick<PacedOptions, 'signal' | 'onBytes'>,
  work: (options: PacedOptions) => Promise<T>,
): Promise<T> {
  const tooSlow = new SeederError('SEEDER_BAD_OFFER', 'the other hosts send the image too slowly');
  if (slack.leftMs <= 0) throw tooSlow;
  const late = new AbortController();
  let bytes = 0;
  let wasQueued = false;
  const tick = (): void => {
    if (!wasQueued) slack.leftMs = slackAfterTick(slack.leftMs, bytes, slack.isAwaited());
    bytes = 0;
    wasQueued = false;
    if (slack.leftMs <= 0) late.abort(tooSlow);
    else cancel = clock.after(TICK_MS, tick);
  };
  let cancel = clock.after(TICK_MS, tick);
  try {
    return await work({
      signal: AbortSignal.any([signal, late.signal]),
      onBytes(count) {
        bytes += count;
        onBytes(count);
      },
      onQueued() {
        wasQueued = true;
      },
    });
  } finally {
    cancel();
  }
}
