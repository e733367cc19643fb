/** `quarry drain` and `quarry undrain`, for taking hosts out of service. */
import { counted, printableData } from '@quarry/runtime';
import { CliError } from '../../cli/cli-error.ts';
import { examples } from '../../cli/command-help.ts';
import { addConfirmFlags, confirm } from '../../cli/confirm.ts';
import type { ConfirmFlags } from '../../cli/confirm.ts';
import type { Cli } from '../../cli/feature-cli.ts';
import type { DrainSummary } from '../../common/call-types.ts';
import * as api from '../../control/control-api.ts';
import { lazyFileLines, lazyReaderLines } from '../../cli/lazy-file-lines.ts';

const ROUND_MS = 2000;
const MAX_LISTED_IMAGES = 20;

export function addDrain(cli: Cli): void {
  const drain = addConfirmFlags(
    cli.program
      .command('drain')
      .description('Prepare a host for removal by moving its replicas and completing its lazy files')
      .option('--node <host>', 'On a seeder: apply to the given host instead')
      .option('--no-wait', 'Do not wait for replicas to move or lazy files to complete'),
  ).addHelpText('after', examples('quarry drain --dry-run', 'quarry drain --node compute-7'));
  cli.run(drain, async (session, flags: ConfirmFlags & { node?: string; wait: boolean }) => {
    const { send, terminal, clock, signal } = session;
    const { node, wait } = flags;
    const question = (list: string): string =>
      `The host will stop accepting new images, and its replicas of shelved snapshots will move to other hosts. Stored only on ${node ?? 'this host'}: ${list}`;
    if (!(await confirm(session, flags, () => send(api.previewDrain, { node }), question))) return;
    let summary = await send(api.drain, { node });
    let lastLine = '';
    while (wait && summary.isWaiting) {
      const line = waitingLine(printableData(summary));
      if (line !== lastLine) terminal.note(line);
      lastLine = line;
      await clock.sleep(ROUND_MS, { signal });
      summary = await send(api.continueDrain, { node });
    }
    terminal.result(summary, (shown) => drainText(shown, node));
    const problem = wait ? problemOf(summary) : undefined;
    if (problem !== undefined) throw new CliError('CLI_INCOMPLETE', problem);
  });
  const undrain = cli.program
    .command('undrain')
    .description('Allow a drained host to accept images again')
    .option('--node <host>', 'On a seeder: apply to the given host instead')
    .addHelpText('after', examples('quarry undrain', 'quarry undrain --node compute-7'));
  cli.run(undrain, async ({ send, terminal }, { node }: { node?: string }) =>
    terminal.result(await send(api.undrain, { node }), () => `${node ?? 'This host'} is accepting new images again.`),
  );
}

function waitingLine({ lazyFiles, movingReplicas, isAwaitingHosts }: DrainSummary): string {
  if (lazyFiles.length > 0) return `Waiting for lazy files: ${lazyFileLines(lazyFiles).join('; ')}`;
  const line = `Waiting for ${counted(movingReplicas.length, 'snapshot')} to move to other hosts.`;
  if (!isAwaitingHosts) return line;
  return `${line} The seeder has just started and is waiting up to 10 minutes for offline hosts.`;
}

function drainText(summary: DrainSummary, node: string | undefined): string {
  const lines = summary.isWaiting ? [waitingLine(summary)] : endLines(summary, node);
  return [...lines, ...lazyReaderLines(summary.lazyReaders)].join('\n');
}

function endLines(summary: DrainSummary, node: string | undefined): string[] {
  const host = node ?? 'this host';
  const { onlyInGlance } = summary;
  const state = problemOf(summary) === undefined ? 'Drained.' : `${node ?? 'This host'} is not accepting new images.`;
  if (onlyInGlance.length === 0) return [`${state} No images depend on ${host}'s cache.`];
  const listed = onlyInGlance.slice(0, MAX_LISTED_IMAGES).map(({ image, name }) => `  ${name}  ${image}`);
  const more = onlyInGlance.length - listed.length;
  // Without a seeder, this host cannot tell what the other hosts hold.
  const verb = summary.isSeederMissing ? 'may be' : 'will be';
  return [
    `${state} Without ${host}, ${counted(onlyInGlance.length, 'image')} ${verb} stored only in Glance:`,
    ...listed,
    ...(more > 0 ? [`  and ${more} more. Use --json to list them all`] : []),
  ];
}

/** Returns the reason that the cluster still needs this host, or undefined if the host can be removed. */
function problemOf({ lazyHosts, stayingReplicas, isSeederMissing }: DrainSummary): string | undefined {
  const snapshots = counted(stayingReplicas.length, 'shelved snapshot');
  if (lazyHosts.length > 0)
    return `lazy files on ${lazyHosts.join(', ')} still depend on this seeder. Keep it running until they are complete`;
  if (isSeederMissing)
    return `no seeder is responding, so ${snapshots} cannot be moved. Start a seeder and run the command again`;
  if (stayingReplicas.length === 0) return undefined;
  return `no other host can take over ${snapshots}. A replica can move only to an approved host in the same group that has free capacity and is not drained, and replica placement must select that host. Add such a host and retry a minute later, or proceed without these replicas`;
}
