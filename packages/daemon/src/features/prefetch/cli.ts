import { counted, formatBytes, formatRate } from '@quarry/runtime';
import { CliError, countOption, percentOption, rateOption } from '../../cli/cli-error.ts';
import { collect, examples } from '../../cli/command-help.ts';
import type { Cli, Names } from '../../cli/feature-cli.ts';
import { textTable } from '../../cli/terminal.ts';
import type { SendCall } from '../../control/control-client.ts';
import { finiteOrNull } from '../../json.ts';
import { cancelPrefetch, listPrefetches, resumePrefetch, showPrefetch, startPrefetch, watchPrefetch } from './api.ts';
import type { Coverage, PrefetchReport, PrefetchSummary } from './api.ts';

interface TargetOptions {
  readonly toNode?: readonly string[];
  readonly toZone?: readonly string[];
  readonly percent: string;
  readonly replicas?: string;
  readonly planRate?: string;
  readonly detach?: boolean;
}

export function addCommands(cli: Cli): void {
  const command = cli.program
    .command('prefetch')
    .argument('[image...]', 'Names, ids or first characters of the ids')
    .description('Copy images to hosts in advance, or list earlier copies')
    .option('--to-node <host>', 'Copy to this host. Repeat it for more', collect)
    .option('--to-zone <name>', 'Copy to the hosts of this zone. Repeat it for more', collect)
    .option('--percent <number>', 'Copy to this part of the hosts of each zone', '100')
    .option('--replicas <number>', 'Copy to at most this number of hosts in each zone')
    .option('--plan-rate <rate>', 'Maximum speed of all copies together, such as 200MB/s')
    .option('--detach', 'Do not wait until the copies are complete')
    .addHelpText(
      'after',
      examples('quarry prefetch debian-12 --to-zone rack-7 --percent 50', 'quarry prefetch debian-12 --replicas 3'),
    );
  cli.run(command, async ({ send, print }, options: TargetOptions, images) => {
    if (images.length === 0) return await print(await send(listPrefetches), summariesText);
    const isWatched = options.detach !== true;
    const report = await send(startPrefetch, {
      images,
      nodes: options.toNode ?? [],
      zones: options.toZone ?? [],
      percent: percentOption('--percent', options.percent),
      ...(options.replicas === undefined ? {} : { replicasPerZone: countOption('--replicas', options.replicas) }),
      bytesPerSecond: options.planRate === undefined ? null : finiteOrNull(rateOption('--plan-rate', options.planRate)),
      watch: isWatched,
    });
    await print(report, prefetchText);
    if (isWatched) checkComplete(report);
  });

  const addPlanCommand = (
    name: string,
    description: string,
    request: (send: SendCall, id: string) => Promise<PrefetchReport>,
    check?: (report: PrefetchReport) => void,
  ): void => {
    const subcommand = command
      .command(name)
      .argument('<id>', 'Id of the prefetch, from "quarry prefetch"')
      .description(description)
      .addHelpText(
        'after',
        examples(`quarry prefetch ${name} 20261123-070000-1f3a`, `quarry prefetch ${name} 20261123-070000-1f3a --json`),
      );
    cli.run(subcommand, async ({ send, print }, _, [id = '']) => {
      const report = await request(send, id);
      await print(report, prefetchText);
      check?.(report);
    });
  };
  addPlanCommand('show', 'Show the progress of a prefetch, host by host', (send, id) =>
    send(showPrefetch, { rest: id }),
  );
  addPlanCommand('watch', 'Wait until a prefetch ends', (send, id) => send(watchPrefetch, { rest: id }), checkComplete);
  addPlanCommand('cancel', 'Stop a prefetch, but keep what was copied', (send, id) => send(cancelPrefetch, { id }));
  addPlanCommand('resume', 'Continue a prefetch that was cancelled or is incomplete', (send, id) =>
    send(resumePrefetch, { id }),
  );
}

function checkComplete({ id, nodes }: PrefetchReport): void {
  const missed = nodes.filter(({ state }) => state !== 'complete').length;
  if (missed === 0) return;
  const message = `${missed} of ${nodes.length} copies are incomplete. "quarry prefetch resume ${id}" tries again`;
  throw new CliError('CLI_INCOMPLETE', message, { details: { plan: id } });
}

function prefetchText(report: PrefetchReport, names: Names): string {
  const { id, state, bytesPerSecond, nodes, coverage } = report;
  const rows = nodes.map(({ image, zone, peer, state: nodeState, presentBytes, wantedBytes, reason }) => [
    names.image(image),
    zone,
    names.host(peer),
    nodeState,
    `${formatBytes(presentBytes)} of ${formatBytes(wantedBytes)}`,
    reason ?? '',
  ]);
  return [
    `prefetch ${id}: ${state}${bytesPerSecond === null ? '' : `, at most ${formatRate(bytesPerSecond)}`}`,
    textTable(['image', 'zone', 'host', 'state', 'copied', ''], rows),
    ...coverage.map((one) => coverageText(one, names)),
  ].join('\n');
}

function summariesText(plans: readonly PrefetchSummary[], names: Names): string {
  if (plans.length === 0) return 'No prefetches yet.';
  const listed = (images: readonly string[]): string =>
    [
      ...images.slice(0, 3).map((image) => names.image(image)),
      ...(images.length > 3 ? [`${images.length - 3} more`] : []),
    ].join(', ');
  const rows = plans.map(({ id, state, images, tasks, complete, presentBytes, wantedBytes }) => [
    id,
    state,
    listed(images),
    `${complete} of ${tasks}`,
    `${formatBytes(presentBytes)} of ${formatBytes(wantedBytes)}`,
  ]);
  return textTable(['id', 'state', 'images', 'complete', 'copied'], rows);
}

function coverageText({ image, all, zones, copies }: Coverage, names: Names): string {
  const byZone = Object.entries(zones).map(([zone, part]) => `${zone} ${percent(part)}`);
  const selected = `${names.image(image)}: ${percent(all)} is on the selected hosts (${byZone.join(', ')})`;
  if (copies === undefined || copies === null) return selected;
  return `${selected}. ${copies === 0 ? 'Some of it is on no compute host: keep a seeder running' : `Each part is on at least ${counted(copies, 'compute host')}`}`;
}

/** Not rounded up: 100.0 % is all of it. */
function percent(part: number): string {
  return `${(Math.floor(part * 1000) / 10).toFixed(1)} %`;
}
