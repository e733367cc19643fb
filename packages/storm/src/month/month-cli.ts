import { mkdir, writeFile } from 'node:fs/promises';
import { resolve } from 'node:path';
import { commands, exitCodes, reportError, seedNumber, wholeNumber } from '@quarry/scenario';
import type { CommandContext } from '@quarry/scenario';
import { Command } from 'commander';
import { cannotWrite } from '../load-test-error.ts';
import { isGoodMonth, evaluateMonth, totalsOf } from './evaluate-month.ts';
import { monthPage } from './month-page.ts';
import type { DayResult } from './month-result.ts';
import { dayText, monthText } from './month-text.ts';
import { planMonth, type MonthOptions } from './plan-month.ts';
import { runMonth } from './run-month.ts';

interface MonthFlags extends MonthOptions {
  readonly json?: boolean | string;
  readonly report: string;
  readonly logs?: string;
}

const text = `
Exits with code 1 if any check in the results table fails. docs/harness-internals.md explains the checks.

Examples:
  ${commands.storm} month
  ${commands.storm} month --seed 2 --json month.json --logs month-logs
  ${commands.storm} month --days 4 --hosts 4`;

/** Runs `npm run storm -- month` with the given arguments and returns the exit code. */
export async function monthCli(args: readonly string[], context: CommandContext): Promise<number> {
  const { out, err } = context;
  const program = new Command(`${commands.storm} month`)
    .description(
      'Runs a soak test: a month of shelves and unshelves with real daemons and a simulated calendar. Does not require root.',
    )
    .option('--days <n>', 'number of simulated days', wholeNumber(2, 365), 30)
    .option('--hosts <n>', 'number of compute hosts', wholeNumber(3, 50), 6)
    .option('--seed <n>', 'random seed', seedNumber, 1)
    .option('--json [file]', 'print the results as JSON, or write them to this file')
    .option('--report <file>', 'write the results and chart to this HTML file', 'month-report.html')
    .option('--logs <dir>', 'write the logs of all daemons to this directory')
    .addHelpText('after', text)
    .showHelpAfterError(`Run "${commands.storm} month --help" for a list of options.`)
    .allowExcessArguments(false)
    .exitOverride()
    .configureOutput({
      writeOut: (written) => void out.write(written),
      writeErr: (written) => void err.write(written),
    });
  try {
    return await run(program.parse(args, { from: 'user' }).opts<MonthFlags>(), context);
  } catch (error) {
    return reportError('storm', error, context, ['STORM_PART_FAILED']);
  }
}

async function run(flags: MonthFlags, { out, err, signal }: CommandContext): Promise<number> {
  const { seed, hosts, days, json, report, logs } = flags;
  if (logs !== undefined) await mkdir(logs, { recursive: true }).catch(cannotWrite(logs));
  err.write('Creating the pre-existing instances and snapshots, and installing Quarry …\n');
  const onDay = (day: DayResult): void => void err.write(`${dayText(day)}\n`);
  const result = await runMonth(planMonth({ seed, hosts, days }), { logs, onDay, signal });
  const evaluated = { isGood: isGoodMonth(result), rows: evaluateMonth(result), ...totalsOf(result), ...result };
  out.write(`${json === true ? JSON.stringify(evaluated) : monthText(result)}\n`);
  if (typeof json === 'string')
    await writeFile(json, `${JSON.stringify(evaluated, undefined, 2)}\n`).catch(cannotWrite(json));
  await writeFile(report, monthPage(result)).catch(cannotWrite(report));
  err.write(`Report written to ${resolve(report)}\n`);
  return (evaluated.isGood ? exitCodes.ok : exitCodes.broken).code;
}
