import { existsSync } from 'node:fs';
import { isCodedError } from '@quarry/runtime';
import { CliError } from '../../cli/cli-error.ts';
import type { GivenSettings, Session } from '../../cli/feature-cli.ts';
import { hostOfAddress } from '../../cluster/member-names.ts';
import { roleOfTicket } from '../../cluster/open-network.ts';
import type { JoinToken } from '../../cluster/open-network.ts';
import { dropInsOf } from '../../config/config-files.ts';
import { changedSettings, type Config } from '../../config/config.ts';
import { novaKeyOf } from '../../config/nova-section.ts';
import { validateConfig } from '../../node/validate-config.ts';
import { checkListenAddresses, checkSocketDirectory, checkWritable } from './check-host.ts';
import { joinedSettings, joinFileOf, readJoinedSettings, writeNodeConfig, type Settings } from './join-file.ts';
import { obtainKey } from './obtain-key.ts';

interface JoinRequest {
  readonly file: string;
  /** The existing settings, overridden by the command line. */
  readonly before: Config;
  /** The settings to save. */
  readonly chosen: GivenSettings;
  readonly isForced: boolean;
  /** Whether this command is about to start a daemon that is not running yet. */
  readonly needsFreePorts: boolean;
}

/** Exchanges the token for a key, and writes the key and the settings. Resolves to whether anything changed. */
export async function redeemToken(session: Session, token: JoinToken, request: JoinRequest): Promise<boolean> {
  const { terminal, clock, signal } = session;
  const { file, before, chosen, isForced } = request;
  const earlier = await readJoinedSettings(file);
  refuseOldNova(earlier, chosen);
  // Check before contacting the seeder, which records every host that it admits.
  await checkSettings(session, request, joinedSettings(token, [], chosen, earlier));
  if (roleOfTicket(token.ticket) === 'seeder') checkSeederFiles(file, before);
  terminal.note(`Connecting to ${token.addresses.map(hostOfAddress).join(', ')} ...`);
  const key = await obtainKey(token, before, { isForced, hostName: session.hostName, clock, signal });
  signal.throwIfAborted();
  const settings = joinedSettings(token, key.isSameCluster ? before.network.bootstrap : [], chosen, earlier);
  if (key.isSameCluster) await checkSettings(session, request, settings); // they now include the existing seeders
  const isChanged = await writeNodeConfig(file, before, { key: key.file, settings });
  const written = joinFileOf(file);
  terminal.note(isChanged ? `Wrote the configuration to ${written}.` : `${written} is already up to date.`);
  if (key.notice !== undefined) terminal.note(key.notice);
  return isChanged;
}

/** A seeder token works only once, so it must not be spent by a host that cannot save the cluster key. */
function checkSeederFiles(file: string, { network }: Config): void {
  for (const path of [network.clusterKeyFile, joinFileOf(file)]) if (!existsSync(path)) checkWritable(path);
}

/** Rejects with CLI_BAD_ARGUMENT unless a daemon would start, and use the chosen values, once `settings` are saved. */
async function checkSettings(
  { previewConfig, flags }: Session,
  { file, chosen, needsFreePorts }: JoinRequest,
  settings: Settings,
): Promise<void> {
  const draft = { path: joinFileOf(file), sections: settings };
  try {
    const config = previewConfig(file, draft);
    const overridden = changedSettings(config, previewConfig(file, draft, chosen)).find(
      // The default gateway address was not requested, so another file is allowed to override it.
      (key) => key in chosen && (key !== 'gateway.listen' || key in flags()),
    );
    if (overridden !== undefined)
      throw new CliError(
        'CLI_BAD_ARGUMENT',
        `another file in ${dropInsOf(file)} sets ${overridden} and takes precedence over join.toml. Change or remove the setting in that file`,
      );
    await validateConfig(config);
    checkSocketDirectory(config);
    await checkListenAddresses(config, { needsFreePorts });
  } catch (cause) {
    if (!isCodedError(cause)) throw cause;
    const message = `${cause.message}. Nothing was changed on this host`;
    throw new CliError('CLI_BAD_ARGUMENT', message, { cause, details: cause.details });
  }
}

/**
 * Rejects a change of Glance endpoint that keeps the old Nova URL, because the daemon would send the new cloud's tokens
 * to the old cloud's Nova.
 */
function refuseOldNova({ gateway, nova }: Settings, chosen: GivenSettings): void {
  const isOtherGlance = 'gateway.glance' in chosen && chosen['gateway.glance'] !== gateway?.glance;
  if (!isOtherGlance || !nova?.url || novaKeyOf('url') in chosen) return;
  throw new CliError(
    'CLI_BAD_ARGUMENT',
    'the Glance endpoint is changing, so specify the matching Nova API as well: add --unshelve-nova URL. Nothing was changed on this host',
  );
}
