import { writeFile } from 'node:fs/promises';
import { dirname, resolve } from 'node:path';
import { createTerminal, openConsole } from '@quarry/daemon';
import type { Terminal } from '@quarry/daemon';
import type { RunningDaemon } from '@quarry/rig';
import { createLifecycle, parseBytes, parseRate, systemClock, untilAborted } from '@quarry/runtime';
import type { Abortable } from '@quarry/runtime';
import { commands, exitCodes, reportError, runProgram } from '@quarry/scenario';
import { Command } from 'commander';
import { cannotWrite, LoadTestError } from '../load-test-error.ts';
import { generatedImages, ownImages } from './demo-images.ts';
import type { ImageSource } from './demo-images.ts';
import { createDemoDisplay, demoText, nextSteps } from './demo-report.ts';
import { runDemo } from './run-demo.ts';

interface DemoFlags {
  readonly console?: true;
  readonly size?: string;
  readonly link?: string;
  readonly json?: string;
}

const GENERATED_SNAPSHOTS = 9;
const DEFAULT_SIZE = '32MiB';

/** Implements `npm run demo`. `script` is the path of the `quarry` program. */
export async function demoCli(args: readonly string[], script: string): Promise<void> {
  const terminal = createTerminal({ out: process.stdout, err: process.stderr }, systemClock, { isJson: false });
  const program = new Command(commands.demo)
    .usage('[options] [BASE SNAPSHOT...]')
    .description(
      'Shows what Quarry saves: 3 hosts shelve instances, then unshelve them first without Quarry and then with it.',
    )
    .argument(
      '[images...]',
      `a base image followed by snapshots of it, in raw or qcow2 format; they are only read (default: ${GENERATED_SNAPSHOTS} generated snapshots)`,
    )
    .option('--console', 'afterwards, keep the cluster running with its web console until Ctrl-C')
    .option('--size <size>', `amount of data in each generated image, up to 1GiB (default: ${DEFAULT_SIZE})`)
    .option('--link <rate>', 'bandwidth of the link to the Glance store (default: 200Mbit/s, or more for large images)')
    .option('--json <file>', 'also write the results to this file')
    .addHelpText('after', '\nTemporary files are written to TMPDIR, or else to /dev/shm or /var/tmp.')
    .exitOverride();
  await runProgram(async (signal) => {
    const lifecycle = createLifecycle();
    try {
      const flags = program.parse(args, { from: 'user' }).opts<DemoFlags>();
      const { link, json } = flags;
      const linkBytesPerSecond = link === undefined ? undefined : between('--link', link, parseRate(link), 1e5, 1e10);
      const images = await chooseImages(program.args, flags);
      const display = createDemoDisplay(terminal, systemClock);
      const { report, seeder } = await runDemo(display, { script, images, linkBytesPerSecond, signal }, lifecycle);
      terminal.result(report, demoText);
      if (json !== undefined)
        await writeFile(resolve(json), `${JSON.stringify(report, null, 2)}\n`).catch(cannotWrite(json));
      if (report.wrongBytes > 0) {
        terminal.note('A host received corrupt data. This is a bug in Quarry: please report it.');
        return exitCodes.broken.code;
      }
      terminal.result(images.isGenerated, nextSteps);
      if (flags.console) await serveConsole(terminal, seeder, { signal });
      return exitCodes.ok.code;
    } catch (error) {
      return reportError('demo', error, { err: process.stderr, signal }, ['STORM_PART_FAILED']);
    } finally {
      await lifecycle.close();
    }
  });
}

async function chooseImages(paths: readonly string[], { size }: DemoFlags): Promise<ImageSource> {
  if (paths.length === 0) {
    const text = size ?? DEFAULT_SIZE;
    return generatedImages(between('--size', text, parseBytes(text), 2 ** 20, 2 ** 30), GENERATED_SNAPSHOTS);
  }
  if (size === undefined) return await ownImages(paths);
  throw new LoadTestError('STORM_BAD_ARGUMENT', '--size applies only to generated images. Omit it to use your own.');
}

/** Prints the URL of the seeder's console, and resolves when the user stops the demo. */
async function serveConsole(terminal: Terminal, seeder: RunningDaemon, { signal }: Abortable): Promise<void> {
  const { port, token } = await seeder.client.call(openConsole, { name: 'demo', role: 'control' }, { signal });
  terminal.result(`http://127.0.0.1:${port}/#token=${token}`, (url) =>
    [
      '',
      'The cluster is still running. Press Ctrl-C to stop it and delete its files.',
      `  Console   ${url}`,
      `  Commands  ${commands.quarry} status --data ${dirname(seeder.socket)}`,
      "The console also counts the base image's first download. In this demo, each snapshot has only one replica, and",
      "the hosts share this machine's name and disk, which can cause warnings.",
    ].join('\n'),
  );
  await untilAborted(signal);
}

function between(flag: string, text: string, value: number | undefined, least: number, most: number): number {
  if (value !== undefined && value >= least && value <= most) return value;
  throw new LoadTestError(
    'STORM_BAD_ARGUMENT',
    `Invalid value ${JSON.stringify(text)} for ${flag}. Run "${commands.demo} --help".`,
  );
}
