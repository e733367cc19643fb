import { writeFile } from 'node:fs/promises';
import { resolve } from 'node:path';
import { createTerminal } from '@quarry/daemon';
import { parseBytes, parseRate, systemClock } from '@quarry/runtime';
import { exitCodes, reportError, runProgram } from '@quarry/scenario';
import { Command } from 'commander';
import { LoadTestError } from '../load-test-error.ts';
import { createDemoDisplay, demoText } from './demo-report.ts';
import { runDemo } from './run-demo.ts';

interface DemoFlags {
  readonly size: string;
  readonly link: string;
  readonly json?: string;
}

/** Implements `npm run demo`. `script` is the path of the `quarry` program. */
export async function demoCli(args: readonly string[], script: string): Promise<void> {
  const terminal = createTerminal({ out: process.stdout, err: process.stderr }, systemClock, { isJson: false });
  const program = new Command('npm run demo --')
    .description(
      'Shows what Quarry saves: 3 hosts shelve 9 instances, then unshelve them first without Quarry and then with it.',
    )
    .option('--size <size>', 'amount of data in each image, up to 1GiB', '32MiB')
    .option('--link <rate>', 'bandwidth of the link to the Glance store', '200Mbit/s')
    .option('--json <file>', 'also write the results to this file')
    .allowExcessArguments(false)
    .exitOverride();
  await runProgram(async (signal) => {
    try {
      const { size, link, json } = program.parse(args, { from: 'user' }).opts<DemoFlags>();
      const report = await runDemo(createDemoDisplay(terminal), {
        script,
        baseBytes: between('--size', size, parseBytes(size), 2 ** 20, 2 ** 30),
        linkBytesPerSecond: between('--link', link, parseRate(link), 1e5, 1e10),
        signal,
      });
      if (json !== undefined) await writeFile(resolve(json), `${JSON.stringify(report, null, 2)}\n`);
      terminal.result(report, demoText);
      if (report.wrongBytes === 0) return exitCodes.ok.code;
      terminal.note('A host received corrupt data. This is a bug in Quarry: please report it.');
      return exitCodes.broken.code;
    } catch (error) {
      return reportError('demo', error, { err: process.stderr, signal }, ['STORM_PART_FAILED']);
    }
  });
}

function between(flag: string, text: string, value: number | undefined, least: number, most: number): number {
  if (value !== undefined && value >= least && value <= most) return value;
  throw new LoadTestError(
    'STORM_BAD_ARGUMENT',
    `Invalid value ${JSON.stringify(text)} for ${flag}. Run "npm run demo -- --help".`,
  );
}
