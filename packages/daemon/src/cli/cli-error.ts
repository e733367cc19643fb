import { CodedError, parseDuration } from '@quarry/runtime';
import { rate } from '../config/value-kind.ts';

type CliErrorCode =
  /** An argument or option is wrong. */
  | 'CLI_BAD_ARGUMENT'
  /** Only a part of the work was done. The message lists the rest. */
  | 'CLI_INCOMPLETE'
  /** Instances or other hosts still need Quarry on this host. The message names them. */
  | 'CLI_IN_USE'
  /** This host did not join because it cannot connect to a seeder. */
  | 'CLI_NOT_CONNECTED'
  /** A write to standard output failed, so the output is incomplete. */
  | 'CLI_OUTPUT_LOST';

export class CliError extends CodedError<CliErrorCode> {}

/** The error for a wrong value of an option. */
export function badOption(flag: string, value: unknown, expected: string): CliError {
  return new CliError('CLI_BAD_ARGUMENT', `${flag} is ${JSON.stringify(value)}, but must be ${expected}`);
}

/** Parses the value of an option as a whole number from 1 to `max`. */
export function countOption(flag: string, text: string, max = Infinity): number {
  const value = Number(text);
  if (Number.isSafeInteger(value) && value >= 1 && value <= max) return value;
  throw badOption(flag, text, max === Infinity ? 'a whole number from 1' : `1 to ${max}`);
}

/** Parses the value of an option as bytes per second. */
export function rateOption(flag: string, text: string): number {
  const value = rate.parse(text);
  if (value !== undefined && value >= 1) return value;
  throw badOption(flag, text, rate.description);
}

/** Parses the value of an option such as `90s` or `7d` as milliseconds. */
export function durationOption(flag: string, text: string): number {
  const ms = parseDuration(text);
  if (ms !== undefined && ms >= 1 && ms <= Number.MAX_SAFE_INTEGER) return Math.round(ms);
  throw badOption(flag, text, 'a duration such as 30m or 7d');
}

/** Parses the value of an option such as `10` or `10%`. */
export function percentOption(flag: string, text: string): number {
  const value = Number(text.replace(/%\s*$/, ''));
  if (value > 0 && value <= 100) return value;
  throw badOption(flag, text, 'a percentage above 0 and up to 100, such as 10%');
}
