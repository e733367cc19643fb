/** The web console: its page, and the data that it shows as JSON. Only the transfer rates are sampled all the time. */
import { hostname } from 'node:os';
import { viewPaths } from '@quarry/console';
import type { EgressView, SessionView, WithHost } from '@quarry/console';
import { Option } from 'commander';
import { CliError } from '../../cli/cli-error.ts';
import { examples } from '../../cli/command-help.ts';
import type { Cli } from '../../cli/feature-cli.ts';
import { consoleAddress, limitsOf } from '../../common/call-types.ts';
import { createToken } from '../../control/control-api.ts';
import { view } from '../../control/control-call.ts';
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
    .description('Print the address of the web console')
    .option('--name <name>', 'Create a token with this name, and print an address that signs in with it')
    .addOption(
      new Option('--role <role>', 'With --name: "view" can look, "control" can also change settings')
        .choices(['view', 'control'])
        .default('view'),
    )
    .addHelpText('after', examples('quarry console', 'quarry console --name alice --role control'));
  cli.run(
    command,
    async ({ config, send, terminal }, { name, role }: { name?: string; role: TokenRole }) => {
      const url = consoleAddress(config().control.listen, hostname());
      if (url === null)
        throw new CliError(
          'CLI_BAD_ARGUMENT',
          'The console is off. Set control.listen, control.certFile and control.keyFile ("quarry token certificate" makes both files), and restart the daemon',
        );
      if (name === undefined)
        return terminal.result({ url }, () => `${url}\nIt asks for a token: "quarry console --name NAME" creates one.`);
      const { token } = await send(createToken, { name, role });
      // browsers do not send the part after # to the server
      const address = `${url}#token=${token}`;
      terminal.result({ url, name, role, address }, () => address);
    },
    { settings: ['control.listen'], isLocalOnly: true },
  );
}
