/**
 * Validates the sizes, rates, counts and durations that users type, and advises on common mistakes. The web console also
 * loads this file, so it must not import anything that requires Node.js.
 */
import { formatBytes, formatDuration, formatRate, parseBytes, parseDuration, parseRate } from './units.ts';

/**
 * The type of a setting, which defines how a value is parsed from TOML or the command line, and how it is displayed.
 */
export interface SettingKind<T> {
  /** Completes the phrase "must be …" in errors and documentation, for example "a size such as 64MiB". */
  readonly description: string;
  /** Returns undefined if the value is not valid for this type. */
  readonly parse: (raw: unknown) => T | undefined;
  /** Returns a sentence that tells the user how to correct a rejected value, if the mistake is a common one. */
  readonly advise?: (raw: string) => string | undefined;
  show(value: T): string;
}

/** Completes the phrase "must be …" for a value that `kind` rejected, adding advice for that value if there is any. */
export function expectedValue(kind: SettingKind<unknown>, raw: unknown): string {
  const advice = kind.advise?.(String(raw).trim());
  return advice === undefined ? kind.description : `${kind.description}. ${advice}`;
}

/**
 * A TOML number is in the unit that its key names, as in `maxBytes = 20000000000`. In a nonzero number smaller than
 * this, the user probably meant a larger unit. Flags are never numbers, so they always require a unit.
 */
const MIN_PLAIN_NUMBER = 1e6;

/** The lowest rate limit. Anything lower stops downloads in practice, and is almost certainly in the wrong unit. */
export const MIN_BYTES_PER_SECOND = 10_000;

function isAmount(raw: unknown): raw is string | number {
  return typeof raw === 'string' || raw === 0 || (typeof raw === 'number' && raw >= MIN_PLAIN_NUMBER);
}

/** Suggests `unit` for a positive number without one, or `baseUnit` if the number is too large for `unit`. */
function adviseUnit(raw: string, unit: string, baseUnit: string): string | undefined {
  if (!/^\d+(\.\d+)?$/.test(raw) || Number(raw) === 0) return undefined;
  return `Add a unit, as in ${raw}${Number(raw) < MIN_PLAIN_NUMBER ? unit : baseUnit}`;
}

export const size: SettingKind<number> = {
  description: 'a size such as "20GiB" or "500MB"',
  parse: (raw) => (isAmount(raw) ? parseBytes(raw) : undefined),
  advise: (raw) => adviseUnit(raw, 'GiB', 'B'),
  show: (value) => JSON.stringify(formatBytes(value)),
};

export const sizeLimit: SettingKind<number> = {
  ...size,
  description: 'a size such as "20GiB" or "500MB", or "unlimited"',
  parse: (raw) => (raw === 'unlimited' ? Infinity : size.parse(raw)),
  show: (value) => (value === Infinity ? '"unlimited"' : size.show(value)),
};

export const rate: SettingKind<number> = {
  description: 'a rate such as "1Gbit/s", "100MiB/s" or "unlimited"',
  parse(raw) {
    const value = isAmount(raw) ? parseRate(raw) : undefined;
    return value !== undefined && value >= MIN_BYTES_PER_SECOND ? value : undefined;
  },
  advise(raw) {
    if (Number.parseFloat(raw) === 0 || parseRate(raw) !== undefined)
      return `The minimum is ${MIN_BYTES_PER_SECOND / 1000}kB/s`;
    const [, amount, letter = ''] = /^(\d+(?:\.\d+)?)\s*([kmg])i?b(?:\/s|ps)?$/i.exec(raw) ?? [];
    if (amount === undefined) return adviseUnit(raw, 'MB/s', 'B/s');
    if (raw.endsWith('B')) return `Add "/s", as in ${raw}/s`;
    const prefixed = `${amount}${letter.toUpperCase().replace('K', 'k')}`;
    return `Write ${prefixed}B/s for bytes or ${prefixed}bit/s for bits`;
  },
  show: (value) => JSON.stringify(formatRate(value)),
};

/** A positive integer, or unlimited. */
export const count: SettingKind<number> = {
  description: 'a positive integer or "unlimited"',
  parse: (raw) => (raw === 'unlimited' ? Infinity : countOrNone.parse(raw) || undefined),
  show: (value) => (value === Infinity ? '"unlimited"' : String(value)),
};

export const countOrNone: SettingKind<number> = {
  description: 'a non-negative integer',
  parse(raw) {
    const value = typeof raw === 'string' && /^\d{1,9}$/.test(raw) ? Number(raw) : raw;
    return typeof value === 'number' && Number.isSafeInteger(value) && value >= 0 ? value : undefined;
  },
  show: String,
};

export const duration: SettingKind<number> = {
  description: 'a duration such as "30s" or "500ms"',
  parse: (raw) => (typeof raw === 'string' ? parseDuration(raw) : undefined),
  advise: (raw) => (raw === '0' ? 'Add a unit, as in 0s' : adviseUnit(raw, 's', 'ms')),
  show: (value) => JSON.stringify(formatDuration(value)),
};

/** A duration after which an operation fails. Zero would fail every operation instead of disabling the timeout. */
export const timeout: SettingKind<number> = {
  ...duration,
  description: 'a duration of at least 1 s, such as "30s" or "5m"',
  parse(raw) {
    const ms = duration.parse(raw);
    return ms !== undefined && ms >= 1000 ? ms : undefined;
  },
  advise: (raw) => adviseUnit(raw, 's', 'ms'),
};
