import { CliError } from '../../cli/cli-error.ts';
import type { Session } from '../../cli/feature-cli.ts';
import { roleOfTicket } from '../../cluster/open-network.ts';
import type { JoinToken } from '../../cluster/open-network.ts';
import { packagedConfig } from '../../config/config-files.ts';
import { novaSectionOf, writesNovaFiles } from '../../config/nova-section.ts';
import { findProxyWarnings } from './check-host.ts';
import { chosenSettings, findNova } from './choose-settings.ts';
import { readToken } from './read-token.ts';
import { redeemToken } from './redeem-token.ts';
import { findStatus, startNode } from './start-node.ts';
import { NODE_SERVICE } from './start-services.ts';

export interface JoinOptions {
  readonly config?: string;
  readonly tokenFile?: string;
  readonly force?: boolean;
  readonly fastUnshelve?: boolean;
  readonly start: boolean;
}

/** Joins the cluster that issued the token. Changes nothing if this host cannot join. Rejects with CliError. */
export async function joinCluster(
  session: Session,
  tokenArgument: string | undefined,
  options: JoinOptions,
): Promise<void> {
  const { terminal, signal } = session;
  const token = await readToken(tokenArgument, options.tokenFile, signal);
  if (roleOfTicket(token.ticket) === 'seeder') return await joinAsSeeder(session, token, options);
  const file = options.config ?? packagedConfig.node;
  const before = session.configIn(file);
  const running = options.start ? await findStatus(session) : undefined;
  if (running?.role === 'seeder')
    throw new CliError(
      'CLI_BAD_ARGUMENT',
      `a seeder is running on this host and is using ${before.node.dataDirectory}. Give the node its own directory and port with --data and --listen. If both run as services, set node.dataDirectory and network.listen in ${packagedConfig.seeder} instead`,
    );

  const found = options.fastUnshelve === true ? await findNova(session, before) : {};
  const chosen = { ...chosenSettings(session.flags(), before), ...found };
  const needsFreePorts = options.start && running === undefined;
  const request = { file, before, chosen, isForced: options.force === true, needsFreePorts };
  const isChanged = await redeemToken(session, token, request);
  const warnings = await findProxyWarnings(session.configIn(file));
  for (const warning of warnings) terminal.note(`WARNING: ${warning}`);
  const needsWriter = writesNovaFiles(novaSectionOf(before)) || options.fastUnshelve === true;
  if (needsWriter && !options.start)
    terminal.note('For fast unshelves, also run "systemctl enable --now quarry-writer.socket quarry-fuse".');
  if (!options.start)
    return terminal.result({ isChanged, ...(warnings.length > 0 && { warnings }) }, () => {
      const command = file === packagedConfig.node ? `systemctl restart ${NODE_SERVICE}` : `quarry node -c ${file}`;
      return `To apply the configuration, start or restart the daemon: ${command}`;
    });
  await startNode(session, { file, isChanged, needsWriter, warnings });
}

/** Joins as an additional seeder. The seeder is not started, because the operator has to configure its origin first. */
async function joinAsSeeder(session: Session, token: JoinToken, options: JoinOptions): Promise<void> {
  if (options.fastUnshelve === true)
    throw new CliError(
      'CLI_BAD_ARGUMENT',
      'this token is for a seeder, but --fast-unshelve applies only to compute hosts',
    );
  const file = options.config ?? packagedConfig.seeder;
  const before = session.configIn(file);
  const chosen = chosenSettings(session.flags(), before);
  const request = { file, before, chosen, isForced: options.force === true, needsFreePorts: false };
  const isChanged = await redeemToken(session, token, request);
  const command =
    file === packagedConfig.seeder
      ? 'systemctl enable quarry-seeder && systemctl restart quarry-seeder'
      : `quarry seed -c ${file}`;
  session.terminal.result(
    { isChanged },
    () => `This host is now a seeder. Configure the [origin] section in ${file}, then run: ${command}`,
  );
}
