/** Prints the result of an order on each host, and sets the exit code accordingly. */
import { counted } from '@quarry/runtime';
import { hasSucceeded, orderLines } from '@quarry/summaries/orders';
import type { OrderReport } from '@quarry/summaries/orders';
import { CliError } from './cli-error.ts';
import type { Names, Session } from './feature-cli.ts';

const MAX_NAMES = 10;

/**
 * Prints the lines from `toLines`, followed by the result on each host.
 * @throws CliError CLI_INCOMPLETE after printing, unless the order has succeeded on every host
 */
export async function printOrder<Report extends OrderReport>(
  { print }: Pick<Session, 'print'>,
  report: Report,
  toLines: (report: Report, names: Names) => readonly string[],
): Promise<void> {
  await print(report, (shown, names) => [...toLines(shown, names), ...orderLines(shown.hosts ?? [])].join('\n'));
  failIfIncomplete(report);
}

/** @throws CliError CLI_INCOMPLETE unless the order has succeeded on every host */
export function failIfIncomplete({ hosts = [] }: OrderReport): void {
  const missed = hosts.filter((host) => !hasSucceeded(host));
  if (missed.length === 0) return;
  const names = missed.slice(0, MAX_NAMES).map(({ host }) => host);
  const more = missed.length > names.length ? ', …' : '';
  const message = `the command is incomplete on ${counted(missed.length, 'host')}: ${names.join(', ')}${more}`;
  throw new CliError('CLI_INCOMPLETE', message, { details: { hosts: missed } });
}
