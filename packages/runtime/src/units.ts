// Parses and formats sizes, rates and durations. KiB and MiB are powers of 1024, and kB, MB and bit rates are decimal.
const BYTE_UNITS: Readonly<Record<string, number>> = {
  b: 1,
  kb: 1e3,
  mb: 1e6,
  gb: 1e9,
  tb: 1e12,
  kib: 2 ** 10,
  mib: 2 ** 20,
  gib: 2 ** 30,
  tib: 2 ** 40,
};
const BIT_UNITS: Readonly<Record<string, number>> = { bit: 1, kbit: 1e3, mbit: 1e6, gbit: 1e9 };
const MS_UNITS: Readonly<Record<string, number>> = { ms: 1, s: 1e3, m: 60e3, min: 60e3, h: 3600e3, d: 86400e3 };

/** A century. The limit keeps every deadline within the range of `Date`. */
const MAX_DURATION_MS = 36_525 * 86400e3;

/**
 * Parses a size such as `"64MiB"` or `"1.5 GB"` into bytes. Text requires a unit unless it is zero, whereas a number is
 * already in bytes. Returns undefined if the input is invalid.
 */
export function parseBytes(text: string | number): number | undefined {
  if (typeof text === 'number') return Number.isSafeInteger(text) && text >= 0 ? text : undefined;
  if (text.trim() === '0') return 0;
  const amount = parseAmount(text, BYTE_UNITS);
  // Never round down to zero, which often has a special meaning.
  if (amount === undefined || (amount > 0 && amount < 1)) return undefined;
  return parseBytes(Math.round(amount));
}

/**
 * Parses a positive rate such as `"100Mbit/s"`, `"12 MB/s"` or `"unlimited"` into bytes per second. Text requires a
 * unit, whereas a number is already in bytes per second. Returns undefined if the input is invalid, which includes a
 * size such as `"12 MB"`. `"100 Mb/s"`, `"100Mib/s"` and `"100Mbps"` are rejected as ambiguous, because people use them
 * for both bits and bytes.
 */
export function parseRate(text: string | number): number | undefined {
  if (typeof text === 'number') return text > 0 && text <= Number.MAX_SAFE_INTEGER ? text : undefined;
  if (text.trim().toLowerCase() === 'unlimited') return Infinity;
  const amount = text.trim().replace(/\s*(\/s|ps)$/i, '');
  const bits = parseAmount(amount, BIT_UNITS);
  if (bits !== undefined) return parseRate(bits / 8);
  const isBytesPerSecond = amount.endsWith('B') && amount !== text.trim();
  return isBytesPerSecond ? parseRate(parseAmount(amount, BYTE_UNITS) ?? 0) : undefined;
}

/**
 * Parses a duration of up to 100 years, such as `"200ms"`, `"5s"`, `"1.5 h"` or `"2 min 30 s"`, into milliseconds.
 * Accepts any output of `formatDuration`. Returns undefined if the input is invalid. `"1M"` is rejected as ambiguous,
 * because it often means a month.
 */
export function parseDuration(text: string | number): number | undefined {
  if (typeof text === 'number') return text >= 0 && text <= MAX_DURATION_MS ? text : undefined;
  if (/M(?![a-zA-Z])/.test(text)) return undefined;
  const parts = text.trim().match(/[\d.]+\s*[^\d.\s]*\s*|.+/g) ?? [''];
  let totalMs = 0;
  for (const part of parts) totalMs += parseAmount(part, MS_UNITS) ?? Number.NaN;
  return parseDuration(totalMs);
}

export function formatBytes(bytes: number): string {
  const units = ['B', 'KiB', 'MiB', 'GiB', 'TiB'];
  const step = bytes < 1 ? 0 : Math.min(units.length - 1, Math.floor(Math.log2(bytes) / 10));
  const amount = bytes / 1024 ** step;
  return `${step === 0 ? Math.round(amount) : amount.toFixed(amount < 10 ? 2 : 1)} ${units[step]}`;
}

export function formatRate(bytesPerSecond: number): string {
  return bytesPerSecond === Infinity ? 'unlimited' : `${formatBytes(bytesPerSecond)}/s`;
}

export function formatDuration(ms: number): string {
  if (ms < 1000) return `${Math.round(ms)} ms`;
  if (ms < 120e3) return `${(ms / 1000).toFixed(1)} s`;
  if (ms >= 7200e3) return `${(ms / 3600e3).toFixed(1)} h`;
  const seconds = Math.round(ms / 1000); // otherwise 179.7 s would become "2 min 60 s"
  return `${Math.floor(seconds / 60)} min ${seconds % 60} s`;
}

/** Formats a count with a singular or plural noun: `1 host`, `2 hosts`. */
export function counted(count: number, one: string): string {
  return `${count} ${one}${count === 1 ? '' : 's'}`;
}

function parseAmount(text: string, units: Readonly<Record<string, number>>): number | undefined {
  const [, amount, unit = ''] = /^\s*(\d+(?:\.\d+)?)\s*([a-z]+)\s*$/.exec(text.toLowerCase()) ?? [];
  const factor = Object.hasOwn(units, unit) ? units[unit] : undefined;
  return factor === undefined ? undefined : Number(amount) * factor;
}
