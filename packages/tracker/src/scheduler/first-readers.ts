/**
 * The first reader of a segment is the top of its tree, so all other readers wait for it. But the limit or a pause can
 * slow its source, and a new reader makes a root send bytes again. So it is replaced soon only if another reader of
 * the same source is much faster.
 */
import { isUrgentPart } from './model.ts';
import type { Host, Stream } from './model.ts';
import { GIVE_UP_MS, LAG_FACTOR, REPLACE_MS, STALL } from './progress.ts';
import { rateOf } from './speeds.ts';

/** A trial replaces first readers that gain less than `part` in `STALL.ms`, and have less than `maxPermille`. */
const TRIAL = { part: 0.3, maxPermille: 500, everyMs: 60_000 };
const STALLED_MS = 1.5 * STALL.ms;

export class FirstReaders {
  readonly #origin: Host;
  #trialAtMs = -Infinity;

  constructor(origin: Host) {
    this.#origin = origin;
  }

  /** Whether this is a first reader that should be replaced. `moveMs`: the lag after which other streams move. */
  delaysOthers(stream: Stream, moveMs: number, nowMs: number): boolean {
    const { source, parent, stall } = stream;
    if (source === undefined || parent !== undefined || !isAwaited(stream, source)) return false;
    if (this.#takesTrial(stream, nowMs)) return true;
    // Scenario: "that stops late in the only segment is replaced".
    if (stall.ms >= STALLED_MS) return true;
    // A read from the origin may wait for the limit, so it gets more time.
    // Scenario: "keeps a read from the origin that waits for two seconds".
    const minMs = moveMs + (source === this.#origin ? GIVE_UP_MS : REPLACE_MS);
    // Scenario: "that freezes is replaced before its streams time out".
    const slowMs = Math.max(stream.lag.ms, stream.silentMs);
    // Scenario: "is compared with a reader that has finished".
    return slowMs >= minMs && rateOf(stream.lag) < LAG_FACTOR * bestOtherRate(stream, source, nowMs);
  }

  /**
   * If all readers are equally slow, only new readers can show whether the source is the cause. All streams that are
   * slow at one check take part in the trial.
   * Scenario: "cannot keep the only holder busy by reading slowly".
   */
  #takesTrial({ need, total }: Stream, nowMs: number): boolean {
    const minBytes = (TRIAL.part * need.bytes * need.share * total.ms) / STALL.ms;
    const isSlow = total.ms >= STALL.ms && total.bytes < minBytes && need.permille < TRIAL.maxPermille;
    const isDue = nowMs === this.#trialAtMs || nowMs > this.#trialAtMs + TRIAL.everyMs;
    if (isSlow && isDue) this.#trialAtMs = nowMs;
    return isSlow && isDue;
  }
}

/** Whether other hosts wait for this stream. */
function isAwaited(stream: Stream, source: Host): boolean {
  const { host, segment } = stream.need;
  // Scenario: "keeps an urgent stream of a few chunks".
  if (isUrgentPart(stream)) return false;
  // Scenario: "is kept if there is no other".
  if (source.isRoot) return segment.isShared;
  // Scenario: "cannot keep the only holder busy by reading slowly".
  return host.sending.values().some(({ need }) => need.segment === segment);
}

/** The highest speed at which the source sends to another host, in bytes per second. */
function bestOtherRate({ need: { host } }: Stream, { sending, lastSent }: Host, nowMs: number): number {
  const others = [...sending].filter(({ need }) => need.host !== host);
  const rates = others.map(({ lag, total }) => rateOf(lag.ms > 0 ? lag : total));
  // A much faster reader may have finished already.
  // Scenario: "is compared with a reader that has finished".
  if (lastSent && lastSent.reader !== host.peer && nowMs - lastSent.atMs < STALL.ms) rates.push(lastSent.rate);
  return Math.max(0, ...rates);
}
