/** Records when this host waits for a seeder to read and sign an image. No data arrives during such a wait. */
import type { Clock } from '@quarry/runtime';

/** Both times are `Clock.now` timestamps. */
export interface Period {
  readonly fromMs: number;
  readonly toMs: number;
}

export interface SeederWait {
  /** The download ID under which the wait is listed if its download has not started yet. */
  readonly fetch: string;
  readonly image: string;
  readonly imageBytes: number;
  /** Unix milliseconds. */
  readonly beganAtMs: number;
}

interface SeederWaits {
  /** Records a wait that lasts as long as `work`, whether or not it succeeds. */
  run<T>(wait: SeederWait, work: () => Promise<T>): Promise<T>;
  /** Returns the oldest current wait for each image. */
  current(): ReadonlyMap<string, SeederWait>;
  /** Returns the parts of `period` in which this host waited for a selected image, in order and without overlaps. */
  within(period: Period, isSelected: (image: string) => boolean): readonly Period[];
}

/** Number of finished waits to retain. */
const MAX_ENDED = 1024;

export function createSeederWaits(clock: Pick<Clock, 'now'>): SeederWaits {
  type Entry = SeederWait & Period;
  const current = new Set<Entry>();
  const ended: Entry[] = [];
  return {
    async run(wait, work) {
      const entry = { ...wait, fromMs: clock.now(), toMs: Infinity };
      current.add(entry);
      try {
        return await work();
      } finally {
        current.delete(entry);
        if (ended.push({ ...entry, toMs: clock.now() }) > MAX_ENDED) ended.shift();
      }
    },
    current() {
      const byImage = new Map<string, SeederWait>();
      for (const wait of current) if (!byImage.has(wait.image)) byImage.set(wait.image, wait);
      return byImage;
    },
    within(period, isSelected) {
      const waits = [...ended, ...current].filter(({ image }) => isSelected(image)).sort((a, b) => a.fromMs - b.fromMs);
      const periods: Period[] = [];
      for (const wait of waits) {
        const fromMs = Math.max(wait.fromMs, periods.at(-1)?.toMs ?? period.fromMs);
        const toMs = Math.min(wait.toMs, period.toMs);
        if (toMs > fromMs) periods.push({ fromMs, toMs });
      }
      return periods;
    },
  };
}
