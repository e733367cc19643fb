/** `quarry join`: makes this host a node of a cluster with one token, which a seeder prints. */
import { examples } from '../../cli/command-help.ts';
import type { Cli } from '../../cli/feature-cli.ts';
import { view } from '../../control/control-call.ts';
import { ControlError } from '../../control/control-error.ts';
import type { Feature } from '../../node/node.ts';
import type { JoinOptions } from './join-cluster.ts';

/**
 * The token for new hosts, and the command that uses it. Only on the unix socket, because it contains the cluster key.
 */
export const showJoinToken = view<{ readonly token: string; readonly command: string }>('/v1/join', {
  role: 'control',
  isLocalOnly: true,
});

export const join: Feature = {
  name: 'join',
  addCommands,
  async open(node) {
    const { config, self, network } = node;
    node.serve(showJoinToken, async () => {
      if (self.role !== 'seeder')
        throw new ControlError('CONTROL_BAD_REQUEST', 'this host is a node: run "quarry join --show" on a seeder');
      const { createJoinToken } = await import('../../cluster/open-network.ts');
      const token = await createJoinToken(config, { seeder: self.peer, addresses: network.addresses() });
      return { token, command: `quarry join ${token}` };
    });
  },
};

function addCommands(cli: Cli): void {
  const command = cli.program
    .command('join')
    .argument('[token]', 'The token that a seeder prints')
    .description('Make this host a node of a cluster')
    .option('--token-file <file>', 'Read the token from a file; "-" reads standard input')
    .option('--show', 'On a seeder: print the command with which other hosts join')
    .option('--force', 'Leave the cluster to which this host belongs')
    .option('--no-start', 'Only write the configuration, without a connection')
    .addHelpText(
      'after',
      examples('quarry join qjoin1_…', 'quarry join --token-file token --glance http://controller:9292'),
    )
    .addHelpText(
      'after',
      `
The token is a secret: it contains the cluster key. Other users of a host can see the arguments
of its commands. If there are any, use --token-file or the environment variable QUARRY_JOIN_TOKEN.`,
    );
  cli.run(
    command,
    async (session, options: JoinOptions & { readonly show?: boolean }, [token]) => {
      if (options.show === true)
        return session.terminal.result(await session.send(showJoinToken), (shown) => shown.command);
      const { joinCluster } = await import('./join-cluster.ts');
      await joinCluster(session, token, options);
    },
    { settings: ['node.zone', 'network.listen', 'gateway.glance', 'gateway.listen'] },
  );
}
