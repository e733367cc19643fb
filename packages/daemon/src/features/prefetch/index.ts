import { join } from 'node:path';
import { counted, createSemaphore, formatBytes } from '@quarry/runtime';
import { addBatchOptions, chosenHosts, chosenImages } from '../../cli/batch-options.ts';
import type { BatchFlags } from '../../cli/batch-options.ts';
import { CliError, countOption, percentOption } from '../../cli/cli-error.ts';
import { examples } from '../../cli/command-help.ts';
import type { Cli, Names } from '../../cli/feature-cli.ts';
import { textTable } from '../../cli/terminal.ts';
import { findMember } from '../../cluster/member-names.ts';
import { showStatus } from '../../control/control-api.ts';
import { percentOf, textOf, textsOf } from '../../control/control-call.ts';
import type { CallRequest, WorkOptions } from '../../control/control-call.ts';
import type { SendCall } from '../../control/control-client.ts';
import { ControlError } from '../../control/control-error.ts';
import type { Feature } from '../../node/node.ts';
import { cancelPrefetch, listPrefetches, resumePrefetch, showPrefetch, startPrefetch, watchPrefetch } from './api.ts';
import * as api from './api.ts';
import type { Coverage, PrefetchProgress, PrefetchReport, PrefetchRequest, PrefetchSummary } from './api.ts';

/** `quarry prefetch`: brings images to nodes before anyone requests them. Documentation: docs/planning.md. */

export const prefetch: Feature<{}, typeof api.metrics> = {
  name: 'prefetch',
  metrics: api.metrics,
  addCommands,
  async open({ config, swarm, images, names, ...node }) {
    const [{ createPrefetchPlans }, { createPlanFiles }, { countCopies }] = await Promise.all([
      import('./prefetch-plans.ts'),
      import('./plan-file.ts'),
      import('./count-copies.ts'),
    ]);
    const plans = createPrefetchPlans({
      ...node,
      swarm,
      find: (image, abortOptions) => images.find(image, abortOptions),
      files: createPlanFiles(node, join(config.node.dataDirectory, 'prefetch')),
    });
    const watch = (id: string, { signal, onProgress }: WorkOptions): Promise<PrefetchReport> =>
      plans.watch(id, { signal, onProgress: (report) => onProgress?.(progressOf(report)) });
    /** Each count asks all hosts. */
    const counting = createSemaphore(1);
    const copiesOf = async (image: string, signal: AbortSignal): Promise<number | null> => {
      try {
        const { manifest } = await images.find(image, { signal });
        return await counting.run(() => countCopies({ ...node, swarm }, manifest, { signal }), { signal });
      } catch (error) {
        signal.throwIfAborted();
        node.logger.debug('cannot count the copies of an image', { image, error });
        return null;
      }
    };
    node.onStart(() => plans.open());
    node.onClose(() => plans.close());

    node.serve(api.startPrefetch, async ({ args, ...options }) => {
      const request = requestOf(args);
      const id = await plans.start(
        {
          ...request,
          images: await Promise.all(request.images.map((image) => names.find(image, options))),
          nodes: request.nodes.map((host) => findMember(host, swarm.members())),
        },
        options,
      );
      return args.watch === false ? plans.show(id) : await watch(id, options);
    });
    node.serve(api.listPrefetches, () => plans.list());
    node.serve(api.showPrefetch, async ({ args, signal }) => {
      const report = plans.show(textOf(args, 'rest'));
      const coverage = report.coverage.map(async (one) => ({ ...one, copies: await copiesOf(one.image, signal) }));
      return { ...report, coverage: await Promise.all(coverage) };
    });
    node.serve(api.showCopies, ({ args, signal }) => copiesOf(textOf(args, 'rest'), signal));
    node.serve(api.watchPrefetch, ({ args, ...options }) => watch(textOf(args, 'rest'), options));
    node.serve(api.cancelPrefetch, ({ args }) => plans.cancel(textOf(args, 'id')));
    node.serve(api.resumePrefetch, async ({ args }) => {
      const id = textOf(args, 'id');
      await plans.resume(id);
      return plans.show(id);
    });
  },
};

function progressOf(prefetch: PrefetchReport): PrefetchProgress {
  const sum = (of: 'presentBytes' | 'wantedBytes'): number =>
    prefetch.nodes.reduce((total, node) => total + node[of], 0);
  return { step: 'prefetching', doneBytes: sum('presentBytes'), totalBytes: sum('wantedBytes'), prefetch };
}

function requestOf(args: CallRequest<PrefetchRequest>['args']): PrefetchRequest {
  const images = textsOf(args, 'images');
  if (images.length === 0) throw new ControlError('CONTROL_BAD_REQUEST', '"images" must have at least one entry');
  const replicas = findAmount(args, 'replicasPerZone');
  return {
    images,
    nodes: textsOf(args, 'nodes'),
    zones: textsOf(args, 'zones'),
    percent: percentOf(args, 'percent'),
    ...(replicas === undefined ? {} : { replicasPerZone: Math.floor(replicas) }),
  };
}

function findAmount<Key extends string>(args: { readonly [Name in Key]?: unknown }, key: Key): number | undefined {
  const value = args[key] ?? undefined;
  if (value === undefined || (typeof value === 'number' && value >= 1 && Number.isFinite(value))) return value;
  throw new ControlError('CONTROL_BAD_REQUEST', `"${key}" must be a number above 0, or null for no limit`);
}

interface TargetOptions extends BatchFlags {
  readonly percent: string;
  readonly replicas?: string;
  readonly detach?: boolean;
}

function addCommands(cli: Cli): void {
  const command = addBatchOptions(cli.program.command('prefetch'))
    .description('Copy images to hosts in advance, or list earlier copies')
    .option('--percent <number>', 'Copy to this part of the hosts of each zone', '100')
    .option('--replicas <number>', 'Copy to at most this number of hosts in each zone')
    .option('--detach', 'Do not wait until the copies are complete')
    .addHelpText(
      'after',
      examples('quarry prefetch debian-12 --zone rack-7 --percent 50', 'quarry prefetch debian-12 --replicas 3'),
    );
  cli.run(command, async ({ send, print }, options: TargetOptions, args) => {
    const images = await chosenImages(send, options, args);
    if (images.length === 0) return await print(await send(listPrefetches), summariesText);
    const isWatched = options.detach !== true;
    const hosts = options.hosts && chosenHosts(options, (await send(showStatus)).swarm.members);
    const report = await send(startPrefetch, {
      images,
      nodes: hosts || [],
      zones: hosts ? [] : (options.zone ?? []),
      percent: percentOption('--percent', options.percent),
      ...(options.replicas === undefined ? {} : { replicasPerZone: countOption('--replicas', options.replicas) }),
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
  const { id, state, nodes, coverage } = report;
  const rows = nodes.map(({ image, zone, peer, state: nodeState, presentBytes, wantedBytes, reason }) => [
    names.image(image),
    zone,
    names.host(peer),
    nodeState,
    `${formatBytes(presentBytes)} of ${formatBytes(wantedBytes)}`,
    reason ?? '',
  ]);
  return [
    `prefetch ${id}: ${state}`,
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
