/** Splits the duration of a fetch among causes, in proportion to how long its pieces waited for each cause. */
export const causes = [
  'connecting',
  'seeder',
  'budget',
  'origin',
  'link',
  'peer',
  'disk',
  'bad',
  'nobody',
  'reader',
  'cpu',
  'assembling',
  'idle',
] as const;

export type Cause = (typeof causes)[number];

export type TimeByCause = Readonly<Record<Cause, number>>;

interface AttributionFacts {
  /** Total time in which the client did not read. */
  readonly readerMs: number;
  /** Speed of the link of this host, if it is known. */
  readonly linkBytesPerSecond: number | undefined;
  /** Whether the whole image came from the origin in one stream, without pieces. */
  readonly isStreamed?: boolean | undefined;
}

/**
 * Position of a slice relative to the first and last piece of a fetch. `none`: no piece was requested. `streamed`: the
 * whole image was read from the origin instead.
 */
export type Phase = 'before' | 'between' | 'after' | 'none' | 'streamed';

/** From this part of its rate on a link counts as full: headers and encryption need the rest. */
const FULL_LINK = 0.8;
/**
 * If limits of this node held back at least this part of the arriving data, they also explain the rest of that time.
 */
const HELD_PART = 0.2;

/** The causes of each slice: they add up to its length. Pure. */
export function attributeSlice(
  { fromMs, toMs, on }: TapeSlice,
  facts: Pick<AttributionFacts, 'linkBytesPerSecond'> & { readonly phase: Phase },
): TimeByCause {
  const ms = toMs - fromMs;
  const spent = nothing();
  const weights = nothing();
  const coming = on.peer + on.seeder + on.origin;
  const isLimited = on.limit > HELD_PART * (coming + on.limit);
  const isFull = on.room > HELD_PART * (coming + on.room);
  const link = facts.linkBytesPerSecond;
  const isLinkFull = link !== undefined && ms > 0 && on.bytes / ms >= (FULL_LINK * link) / 1000;
  weights.budget = on.budget;
  weights.bad = on.bad;
  weights.disk = on.writing + on.room;
  weights.cpu = on.checking;
  weights.link = on.limit;
  if (isLimited || isLinkFull) weights.link += coming;
  else if (isFull) weights.disk += coming;
  else {
    weights.peer = on.peer;
    weights.origin = on.origin;
    // One request to a seeder is always open. It counts less while pieces are being written.
    weights.seeder = on.writing > on.seeder ? on.seeder / 4 : on.seeder;
  }
  const cpuMs = Math.min(ms, on.cpu);
  spent.cpu = cpuMs;
  const total = causes.reduce((sum, cause) => sum + weights[cause], 0);
  const busyMs = Math.min(ms - cpuMs, total);
  if (total > 0) for (const cause of causes) spent[cause] += (busyMs * weights[cause]) / total;
  const restMs = Math.max(0, ms - cpuMs - busyMs);
  spent[restCause(facts.phase, on.unmet > 0)] += restMs;
  return spent;
}

/** Adds up the causes of all slices. The sum is the duration of the slices. */
export function attributeTime(slices: readonly TapeSlice[], facts: AttributionFacts): TimeByCause {
  const spent = nothing();
  const first = slices.findIndex(isActive);
  const last = slices.findLastIndex(isActive);
  const phaseAt = (at: number): Phase => {
    if (first < 0) return facts.isStreamed === true ? 'streamed' : 'none';
    return at < first ? 'before' : at > last ? 'after' : 'between';
  };
  for (const [at, slice] of slices.entries()) {
    const of = attributeSlice(slice, { ...facts, phase: phaseAt(at) });
    for (const cause of causes) spent[cause] += of[cause];
  }
  // Nothing is read ahead while the client does not read, so the client caused the idle time.
  let readerMs = Math.max(0, facts.readerMs);
  for (const cause of [
    'assembling',
    'idle',
    'nobody',
    'connecting',
    ...(facts.isStreamed ? ['origin' as const] : []),
  ] as const) {
    const ms = Math.min(readerMs, spent[cause]);
    spent[cause] -= ms;
    spent.reader += ms;
    readerMs -= ms;
  }
  return spent;
}

function isActive({ on }: TapeSlice): boolean {
  return on.peer + on.seeder + on.origin + on.budget + on.writing + on.checking + on.limit + on.room + on.bad > 0;
}

function restCause(phase: Phase, isUnmet: boolean): Cause {
  switch (phase) {
    case 'before':
      return 'connecting';
    case 'streamed':
      return 'origin';
    case 'between':
      return isUnmet ? 'nobody' : 'idle';
    default:
      return 'assembling';
  }
}

function nothing(): Record<Cause, number> {
  return Object.fromEntries(causes.map((cause) => [cause, 0])) as Record<Cause, number>;
}

/** Each track sums the milliseconds that pieces waited for one thing. `bytes` sums their size on the link. */
export const tracks = [
  'peer',
  'seeder',
  'budget',
  'origin',
  'checking',
  'writing',
  'room',
  'limit',
  'bad',
  'unmet',
  'cpu',
  'bytes',
] as const;

export type Track = (typeof tracks)[number];

/** A short period, with the sum of each track. */
export interface TapeSlice {
  readonly fromMs: number;
  readonly toMs: number;
  readonly on: Readonly<Record<Track, number>>;
}

/**
 * The last minutes of a node in time slices of equal width. The memory is fixed and is allocated with the first entry.
 * Entries may come in any order, since only sums are kept.
 */
export function createTimeTape({ widthMs, count }: { readonly widthMs: number; readonly count: number }) {
  let cells: Float32Array | undefined;
  /** Number of the newest slice since time began. */
  let newest = -Infinity;
  const at = (track: number, slice: number): number => track * count + (slice % count);
  const moveTo = (slice: number): Float32Array => {
    cells ??= new Float32Array(tracks.length * count);
    if (slice <= newest) return cells;
    const first = Math.max(newest + 1, slice - count + 1);
    for (let one = first; one <= slice; one += 1)
      for (let track = 0; track < tracks.length; track += 1) cells[at(track, one)] = 0;
    newest = slice;
    return cells;
  };
  return {
    /** Spreads `amount` (default: as much as the time is long) evenly over a time that is over. */
    add(name: Track, fromMs: number, toMs: number, amount = toMs - fromMs): void {
      if (!(toMs >= fromMs) || !(amount > 0) || fromMs < 0) return;
      const track = tracks.indexOf(name);
      const last = Math.floor(toMs / widthMs);
      const into = moveTo(last);
      if (toMs === fromMs) {
        const cell = at(track, last);
        if (last > newest - count) into[cell] = (into[cell] ?? 0) + amount;
        return;
      }
      const perMs = amount / (toMs - fromMs);
      for (let slice = Math.max(Math.floor(fromMs / widthMs), newest - count + 1); slice <= last; slice += 1) {
        const ms = Math.min(toMs, (slice + 1) * widthMs) - Math.max(fromMs, slice * widthMs);
        const cell = at(track, slice);
        if (ms > 0) into[cell] = (into[cell] ?? 0) + ms * perMs;
      }
    },
    /**
     * The slices of a period without gaps. The first and the last one may be parts. Undefined if the period is longer
     * than the tape.
     */
    slices(fromMs: number, toMs: number): readonly TapeSlice[] | undefined {
      const [first, last] = [Math.floor(fromMs / widthMs), Math.floor(toMs / widthMs)];
      if (fromMs < 0 || last - first >= count - 1) return undefined;
      const from = moveTo(last);
      const found: TapeSlice[] = [];
      for (let slice = first; slice <= last; slice += 1) {
        const [begin, end] = [Math.max(fromMs, slice * widthMs), Math.min(toMs, (slice + 1) * widthMs)];
        if (end <= begin) continue;
        const part = (end - begin) / widthMs;
        const on = Object.fromEntries(
          tracks.map((name, track) => [
            name,
            slice > newest - count ? Math.max(0, (from[at(track, slice)] ?? 0) * part) : 0,
          ]),
        ) as Record<Track, number>;
        found.push({ fromMs: begin, toMs: end, on });
      }
      return found;
    },
  };
}
