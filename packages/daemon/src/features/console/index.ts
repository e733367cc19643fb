/** The web console: its page, and the data that it shows as JSON. Only the transfer rates are sampled all the time. */
import { hostname } from 'node:os';
import { viewPaths } from '@quarry/console';
import type { EgressView, SessionView, WithHost } from '@quarry/console';
import { Option } from 'commander';
import { examples } from '../../cli/command-help.ts';
import type { Cli } from '../../cli/feature-cli.ts';
import { consoleAddress, limitsOf } from '../../common/call-types.ts';
import { createToken, openConsole } from '../../control/control-api.ts';
import { view } from '../../control/control-call.ts';
import { SESSION_HOURS } from '../../control/loopback-console.ts';
import type { TokenRole } from '../../control/token-book.ts';
import type { Feature, Node } from '../../node/node.ts';
import { version } from '../../version.ts';

export const webConsole: Feature = { name: 'console', addCommands, open };

async function open(node: Node): Promise<void> {
  const { clock, self, swarm, operator, history, rates } = node;
  const { SAMPLE_MS } = await import('../../cluster/transfer-rates.ts');
  const { summaryWithHosts } = await import('../../fetch-records/explain-fetch.ts');
  const { createClusterFetches, createMemberAsker, createMemberWatch } = await import('./member-watch.ts');
  const { createClusterView, loadPage, pageRoutes, rightsOf } = await import('./views.ts');
  const members = () => swarm.members();
  const startedAtMs = clock.wallMs();
  const asker = createMemberAsker(node);
  // Each question needs a connection, and hosts answer only those that they trust.
  const asked = self.role === 'seeder' || node.trustsPeer(self.peer) ? members : () => [];
  const watch = createMemberWatch({ clock, members: asked, asker });
  node.onClose(() => watch.close());
  const cluster = createClusterView({
    clock,
    self,
    addresses: () => node.network.addresses(),
    selfFigures: node.ownFigures,
    members,
    tracker: () => node.trackerView()?.peer ?? null,
    figuresOf: (peer) => watch.figuresOf(peer),
    banned: () => operator.banned.all,
  });
  const clusterFetches = createClusterFetches({ clock, asker, members: asked, own: () => history.list() });
  const withHosts = <T extends { readonly node: string }>(views: readonly T[]): readonly WithHost<T>[] => {
    const hosts = node.hostNames();
    return views.map((view) => ({ ...view, host: hosts.get(view.node) ?? '' }));
  };
  node.addRoutes(pageRoutes(loadPage));
  node.serve(view<SessionView>(viewPaths.session), ({ caller }) => ({
    ...rightsOf(caller),
    self: self.peer,
    host: self.host,
    role: self.role,
    zone: self.zone,
    version,
    startedAtMs,
    isPaused: operator.view().isPaused,
    limits: limitsOf(swarm.rates()),
  }));
  node.serve(view(viewPaths.cluster), () => {
    watch.look();
    return cluster();
  });
  node.serve(view<EgressView>(viewPaths.egress), () => ({
    everyMs: SAMPLE_MS,
    bytes: rates.samples('originEgressBytes'),
  }));
  node.serve(view(viewPaths.transfers), () => {
    watch.look();
    return withHosts([...node.transfers(), ...watch.transfers()]);
  });
  node.serve(view(viewPaths.clusterFetches), async (request) => {
    const hosts = node.hostNames();
    return withHosts(await clusterFetches(request)).map((fetch) => summaryWithHosts(fetch, hosts));
  });
}

function addCommands(cli: Cli): void {
  const command = cli.program
    .command('console')
    .description('Print an address that opens the web console, here or through an SSH tunnel')
    .option('--name <name>', 'Name in the audit log. With control.listen: create a lasting token for that port')
    .addOption(
      new Option('--role <role>', '"view" can look, "control" can also change settings')
        .choices(['view', 'control'])
        .default('view'),
    )
    .addHelpText('after', examples('quarry console', 'quarry console --name alice --role control'));
  cli.run(
    command,
    async ({ config, send, terminal }, { name: given, role }: { name?: string; role: TokenRole }) => {
      const https = consoleAddress(config().control.listen, hostname());
      const name = given ?? 'console';
      // browsers do not send the part after # to the server
      if (https !== null && given !== undefined) {
        const address = `${https}#token=${(await send(createToken, { name, role })).token}`;
        return terminal.result({ url: https, name, role, address }, () => address);
      }
      const { port, token, expiresAtMs } = await send(openConsole, { name, role });
      // Not "localhost": another user could listen on the same port of ::1.
      const url = `http://127.0.0.1:${port}/`;
      const address = `${url}#token=${token}`;
      const tunnel = `ssh -L ${port}:127.0.0.1:${port} -N ${hostname()}`;
      terminal.result({ url: https ?? url, name, role, address, tunnel, expiresAtMs }, () =>
        [
          address,
          '',
          `On another machine, first run: ${tunnel}`,
          `Whoever has this address can ${role === 'view' ? 'look' : 'look and change settings'}, for ${SESSION_HOURS} hours or until the daemon restarts.`,
          ...(https === null ? [] : [`For ${https}, "quarry console --name NAME" creates a token.`]),
        ].join('\n'),
      );
    },
    { settings: ['control.listen'], isLocalOnly: true },
  );
}
