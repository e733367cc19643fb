/**
 * The one source of problems for `quarry status`, `quarry doctor`, the console and `quarry_host_problem`. Every daemon
 * checks its own host in the background and reports to the seeders, which add the other hosts' problems to their own.
 */
import type { Finding, HealthSummary } from '@quarry/summaries';
import { summaryPaths } from '@quarry/summaries';
import { createLifecycle } from '@quarry/runtime';
import type { Abortable } from '@quarry/runtime';
import { clusterFindings } from '../../cluster/cluster-findings.ts';
import { limitsOf, originBudgetOf } from '../../common/call-types.ts';
import { lazyFindings } from '../../common/lazy-findings.ts';
import { causeOf, fixOf, knownCause } from '../../common/problem-fixes.ts';
import { novaSectionOf, writesNovaFiles } from '../../config/nova-section.ts';
import { query } from '../../control/control-call.ts';
import type { Node } from '../../node/node.ts';
import { version } from '../../version.ts';
import { isDueInBackground, isLive, isOfNova, TICK_MS } from './check-schedule.ts';
import { checkRouteErrors } from './checks/nova.ts';
import { stateFindings } from './checks/state.ts';
import { checksOf, examine, keyReader } from './examine.ts';
import { healthOf } from './host.ts';
import type { ExaminedHost } from './host.ts';
import { createMonitor } from './monitor.ts';
import type { IsDue, Monitor } from './monitor.ts';

/** How long results are reused, so that polling by open consoles does not send a request to Glance each time. */
const MAX_AGE_MS = 15_000;

/** Returns the handler for `quarry doctor`. */
export function connectDoctor(node: Node): (options: Abortable & { isThorough: boolean }) => Promise<HealthSummary> {
  const { base, disk, cluster, lazyFiles } = node;
  const { clock, logger } = base;
  const isSeeder = disk.self.role === 'seeder';
  const startedMs = clock.now();
  const lifecycle = createLifecycle();
  node.onClose(() => lifecycle.close());
  node.addCheck('lazy files', async (options) =>
    lazyFindings(await lazyFiles.list(options), await lazyFiles.findReaders()),
  );
  const host = (): ExaminedHost => hostOf(node, clock.now() - startedMs);
  if (base.config.gateway.glance !== '' && writesNovaFiles(novaSectionOf(base.config)))
    node.addCheck('nova endpoint', async (options) => {
      const status = await disk.writer.status(options).catch(() => undefined); // the `base files` check reports it
      return await checkRouteErrors({ ...base, root: '/' }, status?.route, options);
    });
  // Set when `quarry doctor` finds that the account can write. Background checks then probe writes until it is fixed.
  let mayWrite = false;
  // Created on first use, by which time all features have added their checks.
  let created: Monitor | undefined;
  const monitor = (): Monitor =>
    (created ??= createMonitor(clock, () => checksOf(host(), { isThorough: false, isPolled: !mayWrite }), lifecycle));
  const refresh = async (isDue: IsDue): Promise<void> => {
    await monitor().refresh(isDue);
    if (
      monitor()
        .findings()
        .some(({ check, level }) => check === 'read-only' && level === 'ok')
    )
      mayWrite = false;
  };
  let hasReported = false;
  const checkAndReport = (isDue: IsDue): void =>
    void refresh(isDue)
      .then(() => {
        // The first report waits for all first results, so that an unchecked host does not pass for a healthy one.
        hasReported ||= !monitor().isRunning();
        if (hasReported) publish(node, [...monitor().findings(), ...stateFindings(node)]);
      })
      .catch((error: unknown) => logger.debug('cannot check this host', { error }));
  const summarize = (checked: readonly Finding[]): HealthSummary => {
    const others = isSeeder ? clusterFindings(cluster.reportingHosts(), cluster.outages()) : [];
    return healthOf([...checked, ...stateFindings(node), ...others]);
  };
  const readLatest = async (): Promise<HealthSummary> => {
    await refresh(isLive);
    return summarize(monitor().findings());
  };

  let fullCheck: { readonly atMs: number; readonly done: Promise<void> } | undefined;
  node.serve(query<HealthSummary, { wait?: string }>(summaryPaths.health), async ({ args }) => {
    if (!fullCheck || clock.now() - fullCheck.atMs > MAX_AGE_MS)
      fullCheck = { atMs: clock.now(), done: refresh((name) => !isLive(name)) };
    if (args.wait !== 'false') await fullCheck.done;
    else fullCheck.done.catch(() => {}); // rejects only if the daemon is stopping
    return await readLatest();
  });
  if (isSeeder) node.metrics.onScrape(async () => setProblemMetric(node, await readLatest()));

  let hasUnshelved = false;
  cluster.downloads.onEnded(({ via, slowUnshelve }) => {
    if (via !== 'unshelve' && !slowUnshelve) return;
    hasUnshelved = true;
    fullCheck = undefined;
  });
  const jitter = base.random.next();
  let cancel = (): void => {};
  const tick = (): void => {
    // Align to whole seconds, like the other samplers, because every extra wake-up costs CPU time on an idle host.
    cancel = clock.after(TICK_MS - (clock.now() % 1000), tick);
    const now = { uptimeMs: clock.now() - startedMs, hosts: cluster.swarm.services.client.members().size + 1, jitter };
    const rechecksNova = hasUnshelved;
    hasUnshelved = false;
    checkAndReport((name, last) => (rechecksNova && isOfNova(name)) || isDueInBackground(name, last, now));
  };
  node.onStart(() => void (cancel = clock.after(1000, tick)));
  lifecycle.onClose('the background checks', () => cancel());

  return async (options) => {
    const { findings } = await examine(host(), options);
    mayWrite = findings.some(({ check, level }) => check === 'read-only' && level !== 'ok');
    // An operator runs `quarry doctor` to confirm a repair, so let the seeders and `quarry status` know of it too.
    fullCheck = undefined;
    if (hasReported)
      checkAndReport((name, last) => last.hasProblem || isOfNova(name) || (mayWrite && name === 'glance'));
    return summarize(findings);
  };
}

function publish({ base, cluster }: Node, findings: readonly Finding[]): void {
  const failed = findings.filter(({ level, isLocal }) => level !== 'ok' && !isLocal);
  cluster.problems.publish({
    problems: failed.map((finding) => ({
      cause: causeOf(finding),
      isError: finding.level === 'error',
      message: finding.message,
      advice: finding.advice,
    })),
    slowsUnshelves: failed.some(({ slowsUnshelves }) => slowsUnshelves),
    preparesDisks: novaSectionOf(base.config).url !== '',
  });
}

function setProblemMetric({ disk, cluster, metrics }: Node, { findings }: HealthSummary): void {
  const self = { host: cluster.hostNames().get(disk.self.peer) ?? disk.self.host };
  metrics.clear('quarry_host_problem');
  for (const finding of findings.filter(({ level }) => level !== 'ok')) {
    const cause = knownCause(causeOf(finding));
    for (const { host } of finding.hosts ?? [self])
      metrics.set('quarry_host_problem', 1, { host, cause, fix: fixOf(cause) });
  }
}

function hostOf({ base, disk, operator, cluster, images, checks }: Node, uptimeMs: number): ExaminedHost {
  const { config, clock, random } = base;
  const { swarm, network } = cluster;
  const { scheduler, quota } = swarm.stats();
  const { cachedBytes, pinnedPacks } = disk.cache.usage();
  const names = cluster.hostNames();
  const nameOf = (peer: string): string => names.get(peer) || peer;
  const daemon = {
    version,
    uptimeMs,
    checks,
    addresses: network.addresses(),
    members: swarm.members(),
    tracker: cluster.trackerSummary(),
    setAside: scheduler.suspended.map(({ peer, reason }) => ({ peer, host: nameOf(peer), reason })),
    strangers: network.rejectedHosts(),
    unreachable: network.unreachable(),
    banned: operator.banned.all.map(({ peer, host, reason }) => ({
      peer,
      host: names.get(peer) || host || peer,
      reason,
      isClusterWide: operator.isExpelled(peer),
    })),
    dataFinding: swarm.dataFinding(),
    limits: limitsOf(swarm.rates()),
    originBudget: originBudgetOf(quota),
    cachedBytes,
    maxBytes: config.cache.maxBytes,
    pinnedPacks,
    readToken: images.token,
    isGlanceThrottled: images.glance?.isThrottled,
  };
  return { config, role: disk.self.role, clock, random, keys: keyReader, root: '/', daemon };
}
