import { CodedError, parseDuration } from '@quarry/runtime';
import { expectedValue, rate } from '../config/value-kind.ts';
import type { SettingKind } from '../config/value-kind.ts';

type CliErrorCode =
  /** An argument or option is invalid. */
  | 'CLI_BAD_ARGUMENT'
  /** The command completed only part of its work. The message lists what remains. */
  | 'CLI_INCOMPLETE'
  /** Instances or other hosts still depend on Quarry on this host. The message lists them. */
  | 'CLI_IN_USE'
  /** This host could not join the cluster because no seeder is reachable. */
  | 'CLI_NOT_CONNECTED'
  /** A write to standard output failed, so the output is incomplete. */
  | 'CLI_OUTPUT_LOST';

export class CliError extends CodedError<CliErrorCode> {}

/** Creates the error for an invalid option value. */
export function badOption(flag: string, value: unknown, expected: string): CliError {
  return new CliError('CLI_BAD_ARGUMENT', `${flag} is ${JSON.stringify(value)}, but must be ${expected}`);
}

/** Parses an option value in the same way as a setting of this kind. */
export function parseOption<T>(flag: string, text: unknown, kind: SettingKind<T>): T {
  const value = kind.parse(text);
  if (value !== undefined) return value;
  throw badOption(flag, text, expectedValue(kind, text));
}

/** Parses an option value as an integer from 1 to `max`. */
export function countOption(flag: string, text: string, max = Infinity): number {
  const value = Number(text);
  if (Number.isSafeInteger(value) && value >= 1 && value <= max) return value;
  throw badOption(flag, text, max === Infinity ? 'a positive integer' : `an integer from 1 to ${max}`);
}

/** Parses an option value as a rate in bytes per second. */
export function rateOption(flag: string, text: string): number {
  return parseOption(flag, text, rate);
}

/** Parses an option value such as `90s` or `7d` into milliseconds. */
export function durationOption(flag: string, text: string): number {
  const ms = parseDuration(text);
  if (ms !== undefined && ms >= 1) return Math.round(ms);
  throw badOption(flag, text, 'a duration such as 30m or 7d');
}

/** Parses an option value such as `10` or `10%` as a percentage. */
export function percentOption(flag: string, text: string): number {
  const value = Number(text.replace(/%\s*$/, ''));
  if (value > 0 && value <= 100) return value;
  throw badOption(flag, text, 'a percentage greater than 0 and at most 100, such as 10%');
}
