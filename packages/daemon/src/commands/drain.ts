import { CliError } from '../cli/cli-error.ts';
import { examples } from '../cli/command-help.ts';
import { addConfirmFlags, confirm } from '../cli/confirm.ts';
import type { ConfirmFlags } from '../cli/confirm.ts';
import type { Cli } from '../cli/feature-cli.ts';
import * as api from '../control/control-api.ts';
import type { DrainView } from '../daemon.ts';

const ROUND_MS = 2000;

/** Adds `drain` and `undrain`, for hosts that leave service. */
export function addDrain(cli: Cli): void {
  const drain = addConfirmFlags(
    cli.program
      .command('drain')
      .description('Prepare a host for removal: seeders copy what only it has')
      .option('--node <host>', 'Another host, which must trust this one')
      .option('--no-wait', 'Do not wait until the seeders have copied everything'),
  ).addHelpText('after', examples('quarry drain --dry-run', 'quarry drain --node compute-7'));
  cli.run(drain, async (session, flags: ConfirmFlags & { node?: string; wait: boolean }) => {
    const { send, terminal, clock, signal } = session;
    const { node, wait } = flags;
    const question = (list: string): string => `The host will take no new images. Seeders copy ${list}`;
    if (!(await confirm(session, flags, () => send(api.previewDrain, { node }), question))) return;
    let view = await send(api.drain, { node });
    while (wait && !view.isSafe && view.underWay > 0) {
      terminal.note(drainText(view));
      await clock.sleep(ROUND_MS, { signal });
      view = await send(api.continueDrain, { node });
    }
    terminal.result(view, drainText);
    if (wait && !view.isSafe)
      throw new CliError(
        'CLI_INCOMPLETE',
        'Some images are only on the drained host, and no seeder copies them. If Glance has them, other hosts can read them there. The log shows which seeder refused, and why',
      );
  });
  const undrain = cli.program
    .command('undrain')
    .description('Let a drained host take images again')
    .option('--node <host>', 'Another host, which must trust this one')
    .addHelpText('after', examples('quarry undrain', 'quarry undrain --node compute-7'));
  cli.run(undrain, async ({ send, terminal }, { node }: { node?: string }) =>
    terminal.result(await send(api.undrain, { node }), () => 'This host takes new images again.'),
  );
}

function drainText({ isSafe, underWay, untaken, orphanPacks }: DrainView): string {
  if (isSafe) return 'Drained: seeders have everything that this host has.';
  return [
    `Only this host has parts of ${underWay + untaken} images. Seeders are copying ${underWay} of them.`,
    ...(orphanPacks === 0 ? [] : [`${orphanPacks} packs belong to no known image and are not copied.`]),
  ].join(' ');
}

const pauseCommands = [
  {
    name: 'pause',
    call: api.pause,
    done: 'Paused: this host does not read from Glance.',
    about: 'Stop reading from Glance until "quarry resume"',
  },
  {
    name: 'resume',
    call: api.resume,
    done: 'Resumed: this host reads from Glance again.',
    about: 'Read from Glance again after "quarry pause"',
  },
];

export function addPause(cli: Cli): void {
  for (const { name, call, about, done } of pauseCommands) {
    const command = cli.program
      .command(name)
      .description(about)
      .option('--node <host>', 'Another host, which must trust this one')
      .addHelpText('after', examples(`quarry ${name}`, `quarry ${name} --node compute-7`));
    cli.run(command, async ({ send, terminal }, { node }: { node?: string }) =>
      terminal.result(await send(call, { node }), () => done),
    );
  }
}
