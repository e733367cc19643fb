/** Records which configured limit delayed this host's data, and when. */
import type { Clock } from '@quarry/runtime';
import type { Schema } from '@quarry/runtime/schema';
import * as v from 'valibot';

const limitNames = ['download', 'upload', 'origin', 'pause'] as const;

/** A limit that an operator has set. `origin` is the cluster's limit on reads from Glance. */
export interface Limit {
  readonly name: (typeof limitNames)[number];
  /** The host on which the limit is set. Undefined for this host, and for the cluster's limit. */
  readonly peer?: string | undefined;
  /** Each value is undefined if it is unlimited or unknown. */
  readonly bytesPerSecond?: number | undefined;
  readonly reads?: number | undefined;
}

export interface LimitUse extends Limit {
  readonly ms: number;
}

const amount = v.optional(v.pipe(v.number(), v.finite(), v.minValue(0)));
export const limitSchema: Schema<Limit> = v.object({
  name: v.picklist(limitNames),
  peer: v.optional(v.pipe(v.string(), v.regex(/^\w{1,128}$/))),
  bytesPerSecond: amount,
  reads: amount,
});

/** The sources that stand for this host's own settings, whether or not they are delaying anything. */
export const OWN_DOWNLOADS = 'own downloads';
export const OWN_READS = 'own reads';
/** A report that is not repeated within this time expires, because its sender may have stopped. */
export const REPORT_VALID_MS = 7000;

export interface LimitLog {
  /**
   * Reports the limit that currently applies to a source, or that none does. The source is the peer ID of a sender,
   * `OWN_DOWNLOADS` or `OWN_READS`.
   */
  report(source: string, limit: Limit | undefined): void;
  /** Returns the limit of a source, or else of any sender, at a `Clock.now` timestamp. */
  readonly at: (source: string | undefined, atMs: number) => Limit | undefined;
}

/** A limit is detected by sampling, so it has applied for up to this long when it is reported. */
const DELAY_MS = 500;
const MAX_PERIODS = 1024;

export function createLimitLog(clock: Pick<Clock, 'now'>): LimitLog {
  const periods: { readonly source: string; readonly limit: Limit; readonly fromMs: number; toMs: number }[] = [];
  const isSender = (source: string): boolean => source !== OWN_DOWNLOADS && source !== OWN_READS;
  return {
    report(source, limit) {
      const nowMs = clock.now();
      const toMs = nowMs + REPORT_VALID_MS;
      const current = periods.findLast((period) => period.source === source && period.toMs > nowMs);
      const isSame = JSON.stringify(current?.limit) === JSON.stringify(limit);
      if (current) current.toMs = isSame ? toMs : nowMs;
      if (!limit || isSame) return;
      if (periods.push({ source, limit, fromMs: nowMs - DELAY_MS, toMs }) > MAX_PERIODS) periods.shift();
    },
    at: (source, atMs) =>
      periods.findLast(
        (period) =>
          period.fromMs <= atMs &&
          atMs < period.toMs &&
          (source === undefined ? isSender(period.source) : period.source === source),
      )?.limit,
  };
}
