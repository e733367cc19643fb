/** `quarry prefetch`: pins images on nodes before a guest needs them. See docs/planning.md. */
import { counted } from '@quarry/runtime';
import type { Abortable } from '@quarry/runtime';
import { findAbsentHosts } from '../../cli/absent-hosts.ts';
import type { AbsentHost } from '../../cli/absent-hosts.ts';
import { addBatchOptions, chosenHosts, chosenImages, hostCountOf, namedHosts } from '../../cli/batch-options.ts';
import type { BatchFlags } from '../../cli/batch-options.ts';
import { CliError, countOption, durationOption, percentOption } from '../../cli/cli-error.ts';
import { examples } from '../../cli/command-help.ts';
import type { Cli, Names, Session } from '../../cli/feature-cli.ts';
import { printOrder } from '../../cli/orders.ts';
import { DaemonError } from '../../common/daemon-error.ts';
import { listShelvedIds, showNames, showStatus } from '../../control/control-api.ts';
import { durationOf, limitOf, percentOf, textsOf } from '../../control/control-call.ts';
import type { CallRequest } from '../../control/control-call.ts';
import { ControlError } from '../../control/control-error.ts';
import type { Feature } from '../../node/node.ts';
import { listPopular, metrics, removePrefetch, startPrefetch } from './api.ts';
import type { Coverage, PrefetchReport, PrefetchRequest } from './api.ts';
import { popularText } from './popular-text.ts';
import { restoredLine, resultsOfPrefetch, resultsOfRemoval } from './prefetch-results.ts';

export const prefetch: Feature<{}, typeof metrics> = {
  name: 'prefetch',
  metrics,
  addCommands,
  async open(node) {
    const { base, disk, cluster, images } = node;
    const { swarm, hostList } = cluster;
    const { glance, shelved, requestPins } = images;
    const { createPrefetch } = await import('./serve-prefetch.ts');
    const find = async (image: string, options: Abortable) =>
      await images.imageLifecycle.find(await images.names.find(image, options), options);
    const prefetching = createPrefetch({
      ...base,
      cache: disk.cache,
      swarm,
      hostList,
      requestPins,
      findObstacle: shelved.findObstacle,
      find,
    });
    const { signMissing } = await import('./sign-missing.ts');
    const signDeps = {
      swarm,
      shelved,
      findId: (image: string, options: Abortable) => images.names.find(image, options),
      find,
      prefetching,
      purges: images.purges,
      glance: images.signing && glance,
      stallMs: base.config.gateway.stallMs,
    };
    const names = (): Names => {
      const hosts = cluster.hostNames();
      return { image: (id) => id, host: (peer) => hosts.get(peer) || peer };
    };
    node.serve(startPrefetch, async ({ args, ...options }) => {
      const request = requestOf(args);
      const restored: string[] = [];
      const onRestore = (image: string): void => {
        restored.push(image);
        base.logger.warn('a prefetch is restoring an image that an operator has purged', { image });
        options.note?.({ after: { restored } });
      };
      const { images: signed, failure } = await signMissing({ ...signDeps, onRestore }, request, options);
      if (failure && signed.length === 0) throw failure;
      const report = await prefetching.start({ ...request, images: signed }, args.watch !== false, options);
      if (failure) throw new DaemonError(failure.code, [failure.message, ...restored.map(restoredLine)].join('. '));
      options.note?.({ hosts: resultsOfPrefetch(report.nodes, names()) });
      if (args.watch !== false) node.metrics.count('quarry_prefetches_total', 1, { result: report.state });
      return restored.length > 0 ? { ...report, restored } : report;
    });
    const { findShelved } = await import('./find-shelved.ts');
    const shelvedDeps = { catalog: disk.catalog, glance, labels: images.labels, shelved, purges: images.purges };
    node.serve(listShelvedIds, ({ signal }) => findShelved(shelvedDeps, { signal }));
    const { findPopular } = await import('./find-popular.ts');
    const popularDeps = { ...cluster.fileDeps, self: disk.self, origin: images.origin, demand: images.demand };
    node.serve(listPopular, ({ args, signal }) => findPopular(popularDeps, countOf(args), { signal }));
    node.serve(removePrefetch, async ({ args, signal, note }) => {
      const report = await prefetching.remove(requestOf(args), { signal });
      note?.({ hosts: resultsOfRemoval(report, names()) });
      return report;
    });
  },
};

function requestOf(args: CallRequest<PrefetchRequest>['args']): PrefetchRequest {
  const images = textsOf(args, 'images');
  if (images.length === 0) throw new ControlError('CONTROL_BAD_REQUEST', '"images" must have at least one entry');
  return {
    images,
    nodes: textsOf(args, 'nodes'),
    unnamed: args.unnamed === undefined ? [] : textsOf(args, 'unnamed'),
    zones: textsOf(args, 'zones'),
    percent: percentOf(args, 'percent'),
    replicasPerZone: limitOf(args, 'replicasPerZone') ?? undefined,
    lifeMs: durationOf(args, 'lifeMs'),
  };
}

function countOf(args: { readonly count?: unknown }): number {
  const count = limitOf(args, 'count');
  if (!count) throw new ControlError('CONTROL_BAD_REQUEST', '"count" must be a positive integer');
  return count;
}

interface PrefetchFlags extends BatchFlags {
  readonly popular?: string;
  readonly percent: string;
  readonly replicas?: string;
  readonly for: string;
  readonly detach?: boolean;
  readonly remove?: boolean;
}

const EMPTY_REPORT: PrefetchReport = { state: 'complete', nodes: [], coverage: [] };

function addCommands(cli: Cli): void {
  const command = addBatchOptions(cli.program.command('prefetch'))
    .description('Download images to hosts in advance and pin them there')
    .option('--popular <number>', 'On a seeder: select this many of the most requested public images')
    .option('--percent <number>', 'Percentage of the hosts in each zone to prefetch to', '100')
    .option('--replicas <number>', 'Maximum number of hosts in each zone to prefetch to')
    .option('--for <duration>', 'How long the pins last; never shortens an existing pin', '7d')
    .option('--detach', 'Do not wait for the downloads; "quarry pin" shows their progress')
    .option('--remove', 'Remove the pins and cancel their downloads')
    .addHelpText(
      'after',
      examples(
        'quarry prefetch debian-12 --zone rack-7 --percent 50',
        'quarry prefetch debian-12 --replicas 3',
        'quarry prefetch --popular 10 --all-zones',
      ),
    );
  cli.run(command, async (session, flags: PrefetchFlags, args) => {
    if (flags.popular !== undefined) return await prefetchPopular(session, flags, popularCountOf(flags, args));
    const { send } = session;
    const images = await chosenImages(send, flags, args);
    if (images.length === 0)
      throw new CliError(
        'CLI_BAD_ARGUMENT',
        'specify an image, or use --popular. Run "quarry pin" to list earlier prefetches',
      );
    const request = { ...(await readTargets(send, flags)), images };
    if (flags.remove) return await removePins(session, flags, request);
    await printPrefetch(session, await send(startPrefetch, { ...request, watch: flags.detach !== true }));
  });
}

/** @throws CliError CLI_BAD_ARGUMENT if the count is invalid, or if other arguments conflict with `--popular` */
function popularCountOf({ popular = '', images, shelved, remove }: PrefetchFlags, args: readonly string[]): number {
  const count = countOption('--popular', popular);
  if (args.length > 0 || images || shelved)
    throw new CliError(
      'CLI_BAD_ARGUMENT',
      '--popular cannot be combined with other images. Prefetch those with a separate command',
    );
  if (remove)
    throw new CliError(
      'CLI_BAD_ARGUMENT',
      '--remove requires image names and cannot be used with --popular. Run "quarry pin" to list the pinned images',
    );
  return count;
}

async function prefetchPopular(session: Session, flags: PrefetchFlags, count: number): Promise<void> {
  const { send, print, terminal } = session;
  const targets = await readTargets(send, flags);
  const popular = { ...(await send(listPopular, { count })), absent: await findAbsentHosts(send) };
  // The downloads can take a long time, so show the selection first. With --json, a single object is printed at the
  // end.
  if (!terminal.isJson) await print(popular, popularText);
  const images = popular.selected.map(({ image }) => image);
  if (images.length === 0) return terminal.result({ ...EMPTY_REPORT, hosts: [], popular }, () => '');
  const report = await send(startPrefetch, { ...targets, images, watch: flags.detach !== true });
  await printPrefetch(session, { ...report, popular }, ['']);
}

/** Returns the hosts selected by the options, and the lifetime of the pins. */
async function readTargets(send: Session['send'], flags: PrefetchFlags): Promise<Omit<PrefetchRequest, 'images'>> {
  const hosts = flags.hosts && chosenHosts(flags, await listHosts(send));
  return {
    nodes: hosts ?? [],
    unnamed: hosts?.filter((host) => !namedHosts(flags).includes(host)),
    zones: hosts ? [] : (flags.zone ?? []),
    percent: percentOption('--percent', flags.percent),
    replicasPerZone: flags.replicas === undefined ? undefined : countOption('--replicas', flags.replicas),
    lifeMs: durationOption('--for', flags.for),
  };
}

async function listHosts(send: Session['send']): Promise<Parameters<typeof chosenHosts>[1]> {
  const absent = (await findAbsentHosts(send)).map((host) => ({ ...host, isOffline: true }));
  return [...(await send(showStatus)).swarm.members, ...absent];
}

/** Unlike the names that `print` provides, these are also available with `--json`. */
async function readNames(send: Session['send']): Promise<Names> {
  const { images, hosts } = await send(showNames);
  return { image: (id) => images[id] ?? id, host: (peer) => hosts[peer] || peer };
}

async function printPrefetch<Report extends PrefetchReport>(
  session: Session,
  report: Report,
  before: readonly string[] = [],
): Promise<void> {
  const hosts = resultsOfPrefetch(report.nodes, await readNames(session.send));
  await printOrder(session, { ...report, hosts }, ({ state, coverage, restored = [] }, names) => [
    ...before,
    ...restored.map(restoredLine),
    `prefetch: ${state}`,
    ...coverage.map((one) => coverageText(one, names)),
  ]);
}

async function removePins(session: Session, flags: PrefetchFlags, request: PrefetchRequest): Promise<void> {
  const { send } = session;
  const report = await send(removePrefetch, request);
  const absent = (await findAbsentHosts(send)).filter(
    (host) => report.offline.includes(host.peer) || mayBeSelected(host, flags),
  );
  const hosts = resultsOfRemoval({ ...report, offline: absent.map(({ peer }) => peer) }, await readNames(send));
  await printOrder(session, { unconfirmed: report.unconfirmed, absent, hosts }, () => [
    'Removing the pins. A host evicts the images when its cache is full.',
  ]);
}

/**
 * Whether an earlier prefetch with these options could have selected this offline host without naming it. A count or a
 * percentage selects other hosts now than while this one was connected.
 */
function mayBeSelected({ role, zone }: AbsentHost, { hosts, zone: zones, allZones }: BatchFlags): boolean {
  if (role !== 'node') return false;
  if (zones && !allZones) return zones.includes(zone);
  return !hosts || allZones === true || hostCountOf(hosts) !== undefined;
}

function coverageText({ image, all, zones, copies }: Coverage, names: Names): string {
  const byZone = Object.entries(zones).map(([zone, part]) => `${zone} ${percent(part)}`);
  const selected = `${names.image(image)}: ${percent(all)} cached on the selected hosts (${byZone.join(', ')})`;
  if (copies === null) return selected;
  if (copies === 0) return `${selected}. Some chunks are not on any compute host, so keep a seeder running`;
  return `${selected}. Every chunk is on at least ${counted(copies, 'compute host')}`;
}

/** Rounds down, so that 100.0% always means complete. */
function percent(part: number): string {
  return `${(Math.floor(part * 1000) / 10).toFixed(1)}%`;
}
