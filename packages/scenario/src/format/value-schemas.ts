import { limits } from '@quarry/content';
import { parseBytes, parseDuration, parseRate } from '@quarry/runtime';
import { described, finite } from '@quarry/runtime/schema';
import type { Schema } from '@quarry/runtime/schema';
import * as v from 'valibot';
import type { HostShare, Rate, Span } from './scenario.ts';

/** Schema for a string that `parse` converts to a number. */
const parsed = (parse: (text: string) => number | undefined) => v.pipe(v.string(), v.transform(parse), v.number());

/** Schema for a number followed by a unit suffix, such as "0.5F". */
const before = (suffix: string) =>
  v.pipe(v.string(), v.regex(new RegExp(`^\\s*\\d+(\\.\\d+)?\\s*${suffix}$`)), parsed(Number.parseFloat));

const inUnit = <const Unit>(unit: Unit, schema: Schema<number>) =>
  v.pipe(
    schema,
    v.transform((amount) => ({ unit, amount })),
  );

export const text: Schema<string> = described('a non-empty string', v.pipe(v.string(), v.nonEmpty()));

export const flag: Schema<boolean> = described('true or false', v.boolean());

export function integer(least: number, most: number): Schema<number> {
  const schema = v.pipe(v.number(), v.integer(), v.minValue(least), v.maxValue(most));
  return described(`an integer from ${least} to ${most}`, schema);
}

/** Excludes 0, because a scenario with a rate of 0 would never finish. */
export const positive: Schema<number> = described('a positive number', v.pipe(finite, v.gtValue(0)));

export const percent: Schema<number> = described(
  'a percentage such as "90%"',
  v.pipe(
    before('%'),
    v.maxValue(100),
    v.transform((amount) => amount / 100),
  ),
);

export const linkRate: Schema<number> = described(
  'a rate such as "1Gbit/s" or "100MiB/s"',
  v.pipe(parsed(parseRate), v.finite()),
);

export const rate: Schema<Rate> = described(
  'a rate such as "1Gbit/s", "4x" (four times the host link rate) or "unlimited"',
  v.union([inUnit('links', v.pipe(before('x'), v.gtValue(0))), inUnit('bytesPerSecond', parsed(parseRate))]),
);

/** Parses a duration into milliseconds. */
export const duration: Schema<number> = described('a duration such as "2s"', parsed(parseDuration));

export const span: Schema<Span> = described(
  'a duration such as "2s" or "0.5F" (half the time that the largest image takes over one host link)',
  v.union([inUnit('downloads', before('F')), inUnit('ms', parsed(parseDuration))]),
);

export const lateSpan: Schema<Span> = described(
  'a duration such as "2s", "0.5F" (half the time that the largest image takes over one host link) or "0.5T" (half of the lower bound T*)',
  v.union([inUnit('bounds', before('T')), span]),
);

const forever = parsed((word) => (word === 'forever' ? Infinity : undefined));
export const endSpan: Schema<Span> = described(
  `${v.getDescription(lateSpan)}, or "forever"`,
  v.union([inUnit('ms', forever), lateSpan]),
);

/** Parses a size, and rounds it to a whole number of chunks. */
export const size: Schema<number> = described(
  'a size of at least 64 KiB, such as "20GiB" or "20GB"',
  v.pipe(
    parsed(parseBytes),
    v.minValue(limits.fixedChunkBytes),
    v.transform((bytes) => Math.round(bytes / limits.fixedChunkBytes)),
  ),
);

export const hostShare: Schema<HostShare> = described(
  'a percentage of the hosts such as "25%", or a host count such as 3',
  v.union([inUnit('part', v.pipe(percent, v.gtValue(0))), inUnit('hosts', integer(1, 100_000))]),
);

export const imageCount: Schema<number | 'perHost'> = described(
  'an integer from 1 to 100000, or "perHost"',
  v.union([v.literal('perHost'), integer(1, 100_000)]),
);
