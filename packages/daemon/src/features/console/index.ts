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
import { SESSION_HOURS } from '../../control/console-sessions.ts';
import type { ConsoleUser } from '../../control/console-sessions.ts';
import { openConsole } from '../../control/control-api.ts';
import { query } from '../../control/control-call.ts';
import type { Feature, Node } from '../../node/node.ts';
import { version } from '../../version.ts';

export const webConsole: Feature = { name: 'console', addCommands, open };

async function open(node: Node): Promise<void> {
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
    const overview = await show('overview', request);
    const readiness = await images.shelved.readiness();
    return { ...overview, shelved: readiness && summarizeReadiness(readiness) };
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
