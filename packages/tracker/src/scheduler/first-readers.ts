/**
 * The first reader of a segment is at the top of its distribution tree, so all other readers depend on it. A slow first
 * reader is not necessarily at fault, because its source may be paused or held back by the origin limit. Replacing it
 * also makes a root (a seeder or the origin) resend data. It is therefore replaced quickly only if another reader of
 * the same source is much faster.
 */
import { isUrgentPart } from './model.ts';
import type { Host, Stream } from './model.ts';
import { GIVE_UP_MS, LAG_FACTOR, REPLACE_MS, STALL } from './progress.ts';
import { rateOf } from './speeds.ts';

/**
 * A trial replaces slow first readers to find out whether others would be faster. It runs at most once per `everyMs`,
 * and covers readers that advance by less than `fraction` of the segment per `STALL.ms` and have not reached
 * `maxPermille`.
 */
const TRIAL = { fraction: 0.3, maxPermille: 500, everyMs: 60_000 };
const STALLED_MS = 1.5 * STALL.ms;

export class FirstReaders {
  readonly #origin: Host;
  #trialAtMs = -Infinity;

  constructor(origin: Host) {
    this.#origin = origin;
  }

  /**
   * Whether the stream belongs to a first reader that should be replaced. `moveMs` is the lag after which other streams
   * are reassigned.
   */
  delaysOthers(stream: Stream, moveMs: number, nowMs: number): boolean {
    const { source, parent, stall } = stream;
    if (source === undefined || parent !== undefined || !isAwaited(stream, source)) return false;
    if (this.#takesTrial(stream, nowMs)) return true;
    // Scenario: "replaces a first reader that stops late in a single-segment image".
    if (stall.ms >= STALLED_MS) return true;
    // An origin read may be waiting for quota, so allow it more time.
    // Scenario: "keeps an origin read that stalls for two seconds".
    const minMs = moveMs + (source === this.#origin ? GIVE_UP_MS : REPLACE_MS);
    // Scenario: "replaces a frozen first reader before its streams time out".
    const slowMs = Math.max(stream.lag.ms, stream.silentMs);
    // Scenario: "compares a slow first reader with a reader that has already finished".
    return slowMs >= minMs && rateOf(stream.lag) < LAG_FACTOR * bestOtherRate(stream, source, nowMs);
  }

  /**
   * If all readers are equally slow, only trying new readers can show whether the source is the cause. The trial
   * includes every stream that is slow during the same check.
   * Scenario: "prevents a slow reader from monopolizing the only holder".
   */
  #takesTrial({ need, total }: Stream, nowMs: number): boolean {
    const minBytes = (TRIAL.fraction * need.bytes * need.share * total.ms) / STALL.ms;
    const isSlow = total.ms >= STALL.ms && total.bytes < minBytes && need.permille < TRIAL.maxPermille;
    const isDue = nowMs === this.#trialAtMs || nowMs > this.#trialAtMs + TRIAL.everyMs;
    if (isSlow && isDue) this.#trialAtMs = nowMs;
    return isSlow && isDue;
  }
}

/** Whether other hosts are waiting for this stream. */
function isAwaited(stream: Stream, source: Host): boolean {
  const { host, segment } = stream.need;
  // Scenario: "keeps an urgent stream of a few chunks even if another host needs the segment".
  if (isUrgentPart(stream)) return false;
  // Scenario: "keeps a slow source if there is no alternative".
  if (source.isRoot) return segment.isShared;
  // Scenario: "prevents a slow reader from monopolizing the only holder".
  return host.sending.values().some(({ need }) => need.segment === segment);
}

/** The highest rate at which the source is sending to any other host, in bytes per second. */
function bestOtherRate({ need: { host } }: Stream, { sending, lastSent }: Host, nowMs: number): number {
  const others = [...sending].filter(({ need }) => need.host !== host);
  const rates = others.map(({ lag, total }) => rateOf(lag.ms > 0 ? lag : total));
  // A much faster reader may already have finished.
  // Scenario: "compares a slow first reader with a reader that has already finished".
  if (lastSent && lastSent.reader !== host.peer && nowMs - lastSent.atMs < STALL.ms) rates.push(lastSent.rate);
  return Math.max(0, ...rates);
}
