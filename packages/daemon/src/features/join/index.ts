/** `quarry join`: adds this host to a cluster as a node, using a single token issued by a seeder. */
import { join as joinPath } from 'node:path';
import { parseDuration } from '@quarry/runtime';
import type { Role } from '@quarry/tracker';
import { Option } from 'commander';
import { examples } from '../../cli/command-help.ts';
import type { Cli } from '../../cli/feature-cli.ts';
import { joinAdvice } from '../../cli/join-advice.ts';
import { makeOutputPrivate } from '../../cli/standard-streams.ts';
import { novaKeyOf } from '../../config/nova-section.ts';
import { showJoinToken } from '../../control/control-api.ts';
import { work } from '../../control/control-call.ts';
import { ControlError } from '../../control/control-error.ts';
import type { Feature, Node } from '../../node/node.ts';
import type { JoinOptions } from './join-cluster.ts';

const revokeJoinTokens = work<{ readonly isRevoked: true }>('/v1/join/revoke');

/** A seeder token yields the cluster key without any approval, so it must not outlive the join for long. */
const DEFAULT_LIFETIME: Readonly<Record<Role, string>> = { node: '24h', seeder: '10m' };
const MAX_LIFETIME_MS = 365 * 86_400_000;

export const join: Feature = { name: 'join', addCommands, open };

async function open(node: Node): Promise<void> {
  const { base, disk, operator, cluster } = node;
  const { config, clock, random } = base;
  const { clusterKey } = disk;
  const { network } = cluster;
  if (!clusterKey) {
    const refuse = (): never => {
      throw new ControlError(
        'CONTROL_BAD_REQUEST',
        'this host is not a seeder: run this command on a seeder, or select a seeder on this machine with --data',
      );
    };
    node.serve(showJoinToken, refuse);
    return node.serve(revokeJoinTokens, refuse);
  }
  const { createJoinTickets, createJoinToken } = await import('../../cluster/open-network.ts');
  const { admitHosts } = await import('./admit-hosts.ts');
  const keyFile = joinPath(config.node.dataDirectory, 'join.key');
  const bans = (): Uint8Array[] =>
    operator.settings.all.flatMap((one) => ('peer' in one.change ? [one.signature] : []));
  const tickets = createJoinTickets({ clusterKey, bans, clock, random }, keyFile);
  const admitDeps = { ...base, self: disk.self, operator, swarm: cluster.swarm, hostList: cluster.hostList };
  node.onStart(() => network.handleJoins(admitHosts(admitDeps, tickets.redeem)));
  node.serve(showJoinToken, async ({ args }) => {
    const role: Role = args.role === 'seeder' ? 'seeder' : 'node';
    const { expires = DEFAULT_LIFETIME[role] } = args;
    const lifeMs = parseDuration(String(expires)) ?? 0;
    if (!(lifeMs > 0 && lifeMs <= MAX_LIFETIME_MS))
      throw new ControlError('CONTROL_BAD_REQUEST', '--expires must be a duration such as 10m or 7d, up to 365d');
    const expiresMs = Math.floor(clock.wallMs() + lifeMs);
    const ticket = await tickets.issue(role, expiresMs);
    const token = await createJoinToken(config, { ticket, seeder: network.peerId, addresses: network.addresses() });
    return { token, command: `quarry join ${token}`, expiresMs, role };
  });
  node.serve(revokeJoinTokens, async () => {
    await tickets.revoke();
    return { isRevoked: true } as const;
  });
}

interface SeederOptions {
  readonly show?: boolean;
  readonly expires?: string;
  readonly seeder?: boolean;
  readonly revoke?: boolean;
}

function addCommands(cli: Cli): void {
  const command = cli.program
    .command('join')
    .argument('[token]', 'Join token from a seeder; prompted for if omitted')
    .description('Add this host to a cluster')
    .option('--token-file <file>', 'Read the token from a file, or from standard input with "-"')
    .option('--show', 'On a seeder: print a join token for other hosts')
    .addOption(
      new Option(
        '--expires <time>',
        `With --show: how long the token is valid (default: ${DEFAULT_LIFETIME.node}, or ${DEFAULT_LIFETIME.seeder} with --seeder)`,
      ).implies({
        show: true,
      }),
    )
    .addOption(
      new Option('--seeder', 'With --show: issue a single-use token for an additional seeder').implies({ show: true }),
    )
    .addOption(
      new Option('--revoke', 'On a seeder: revoke all of its tokens; joined hosts are unaffected').conflicts([
        'show',
        'expires',
        'seeder',
      ]),
    )
    .option(
      '--fast-unshelve',
      "Let Quarry write Nova's base files and disks. Discovers the Nova API and starts the required services",
    )
    .option('--force', "Discard this host's existing identity and cluster membership")
    .option('--no-start', 'Obtain the certificate and write the configuration, but do not start the daemon')
    .addHelpText(
      'after',
      examples(
        'quarry join --show --expires 1h',
        'quarry join --token-file token --glance http://controller:9292 --fast-unshelve',
      ),
    )
    .addHelpText(
      'after',
      "\nThe token is a secret, and other users can see a command's arguments while it starts up.\nPaste the token at the prompt, or use --token-file or the QUARRY_JOIN_TOKEN environment variable.",
    );
  cli.run(
    command,
    async (session, options: JoinOptions & SeederOptions, [token]) => {
      const { terminal, send } = session;
      const role = options.seeder ? 'seeder' : 'node';
      const { show, expires = DEFAULT_LIFETIME[role], revoke } = options;
      if (revoke === true)
        return terminal.result(
          await send(revokeJoinTokens),
          () => 'Revoked all join tokens issued by this seeder. Hosts that have already joined are unaffected.',
        );
      if (show === true) {
        makeOutputPrivate();
        return terminal.result(await send(showJoinToken, { expires, role }), (displayed) =>
          process.stdout.isTTY ? joinAdvice(displayed) : displayed.command,
        );
      }
      const { joinCluster } = await import('./join-cluster.ts');
      await joinCluster(session, token, options);
    },
    {
      settings: [
        'node.zone',
        'network.listen',
        'gateway.glance',
        'gateway.listen',
        novaKeyOf('url'),
        novaKeyOf('baseFiles'),
      ],
    },
  );
}
