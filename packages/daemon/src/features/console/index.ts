/** The web console: serves the page and its JSON data. Every host sends reports to the tracker to supply that data. */
import { hostname } from 'node:os';
import { summaryPaths } from '@quarry/summaries';
import type { SessionSummary, WithHost } from '@quarry/summaries';
import { createLifecycle } from '@quarry/runtime';
import { Option } from 'commander';
import { examples } from '../../cli/command-help.ts';
import type { Cli } from '../../cli/feature-cli.ts';
import { makeOutputPrivate } from '../../cli/standard-streams.ts';
import { limitsOf } from '../../common/call-types.ts';
import { summarizeReadiness } from '../../common/unready-reasons.ts';
import type { SettingTable } from '../../config/value-kind.ts';
import { SESSION_HOURS } from '../../control/console-sessions.ts';
import type { ConsoleUser } from '../../control/console-sessions.ts';
import { openConsole } from '../../control/control-api.ts';
import { query } from '../../control/control-call.ts';
import { counter, gauge } from '../../metrics/core-metrics.ts';
import type { Feature, Node } from '../../node/node.ts';
import { version } from '../../version.ts';

const metrics = {
  quarry_store_read_bytes_total: counter('Bytes that this host has read from the Glance store.'),
  quarry_savings_bytes: gauge(
    "The cluster's savings as `quarry status` shows them, by period (today, week) and figure: requested (by Nova), sent (by the Glance store), saved (the difference). Reported only by seeders.",
    'period',
    'figure',
  ),
};

export const webConsole: Feature<SettingTable, typeof metrics> = { name: 'console', metrics, addCommands, open };

async function open(node: Node<SettingTable, typeof metrics>): Promise<void> {
  const { base, disk, operator, cluster, images } = node;
  const { clock } = base;
  const { self } = disk;
  const { swarm } = cluster;
  const { summaryWithHosts } = await import('@quarry/download/history');
  const { openReports } = await import('./open-reports.ts');
  const { createClusterSummaries } = await import('./cluster-summaries.ts');
  const { createClusterSummary, loadPage, pageRoutes, permissionsOf } = await import('./summaries.ts');
  const { nameDownloads } = await import('../../images/name-downloads.ts');
  const startedAtMs = clock.wallMs();
  const lifecycle = createLifecycle();
  node.onClose(() => lifecycle.close());
  const reports = await openReports({ base, disk, cluster }, lifecycle);
  const show = createClusterSummaries({ base, disk, operator, cluster }, reports);
  const summarizeCluster = createClusterSummary({
    clock,
    self,
    addresses: () => cluster.network.addresses(),
    selfStats: cluster.ownStats,
    members: () => swarm.members(),
    tracker: () => cluster.trackerSummary()?.peer ?? null,
    banned: () => operator.banned.all,
    removed: operator.hosts.removed,
  });
  const withHosts = <T extends { readonly node: string }>(summaries: readonly T[]): readonly WithHost<T>[] => {
    const hosts = cluster.hostNames();
    return summaries.map((summary) => ({ ...summary, host: hosts.get(summary.node) ?? '' }));
  };
  node.addRoutes(pageRoutes(loadPage));
  node.serve(query<SessionSummary>(summaryPaths.session), ({ caller }) => ({
    ...permissionsOf(caller),
    self: self.peer,
    host: self.host,
    role: self.role,
    zone: self.zone,
    version,
    startedAtMs,
    isPaused: operator.summary().isPaused,
    limits: limitsOf(swarm.rates()),
  }));
  node.serve(query(summaryPaths.overview), async (request) => {
    const [overview, savings] = await Promise.all([show('overview', request), show('savings', request)]);
    const readiness = await images.shelved.readiness();
    return { ...overview, savings, shelved: readiness && summarizeReadiness(readiness) };
  });
  node.metrics.onScrape(async () => {
    node.metrics.set('quarry_store_read_bytes_total', swarm.originBytes());
    const savings = await show('savings', new AbortController());
    node.metrics.clear('quarry_savings_bytes');
    if (!savings) return;
    for (const period of ['today', 'week'] as const)
      for (const figure of ['requested', 'sent', 'saved'] as const)
        node.metrics.set('quarry_savings_bytes', savings[period][`${figure}Bytes`], { period, figure });
  });
  node.serve(query(summaryPaths.cluster), async (request) => summarizeCluster(await show('hosts', request)));
  node.serve(query(summaryPaths.transfers), async (request) =>
    withHosts(await nameDownloads(images, await show('transfers', request), request)),
  );
  node.serve(query(summaryPaths.clusterFetches), async (request) => {
    const hosts = cluster.hostNames();
    const fetches = await nameDownloads(images, await show('fetches', request), request);
    return withHosts(fetches).map((fetch) => summaryWithHosts(fetch, hosts));
  });
}

function addCommands(cli: Cli): void {
  const command = cli.program
    .command('console')
    .description('Print a URL for the web console, for local use or through an SSH tunnel')
    .option('--name <name>', 'Your name, recorded in the audit log', 'console')
    .addOption(
      new Option('--role <role>', '"read" is view-only; "control" can also change settings')
        .choices(['read', 'control'])
        .default('read'),
    )
    .addHelpText('after', examples('quarry console', 'quarry console --name alice --role control'));
  cli.run(command, async ({ send, terminal }, { name, role }: ConsoleUser) => {
    const { port, token, expiresAtMs } = await send(openConsole, { name, role });
    // Avoid "localhost", because another user could be listening on the same port on ::1.
    const url = `http://127.0.0.1:${port}/`;
    // The token is in the URL fragment, which browsers do not send to the server.
    const address = `${url}#token=${token}`;
    const tunnel = `ssh -L ${port}:127.0.0.1:${port} -N ${hostname()}`;
    const permissions = role === 'read' ? 'view the console' : 'view the console and change settings';
    makeOutputPrivate();
    terminal.result({ url, name, role, address, tunnel, expiresAtMs }, () =>
      [
        address,
        '',
        `To connect from another machine, first run: ${tunnel}`,
        `Anyone with this URL can ${permissions} for ${SESSION_HOURS} hours, or until the daemon restarts.`,
      ].join('\n'),
    );
  });
}
