import { execFile } from 'node:child_process';
import { existsSync } from 'node:fs';
import { chmod, readFile, stat } from 'node:fs/promises';
import { dirname, join, resolve } from 'node:path';
import { promisify } from 'node:util';
import { groupByPeer } from '@quarry/network';
import { createWriterClient, findNovaUrl } from '@quarry/nova/host';
import {
  codesOf,
  isCertificateError,
  isCodedError,
  makeDirectory,
  messageOf,
  replaceFile,
  within,
} from '@quarry/runtime';
import { parse, stringify } from 'smol-toml';
import { CliError } from '../../cli/cli-error.ts';
import type { GivenSettings, Session } from '../../cli/feature-cli.ts';
import { hostOfAddress } from '../../cluster/member-names.ts';
import { roleOfTicket } from '../../cluster/open-network.ts';
import type { JoinToken } from '../../cluster/open-network.ts';
import type { DaemonStatus } from '../../common/call-types.ts';
import { dropInsOf, packagedConfig } from '../../config/config-files.ts';
import { changedSettings, DEFAULT_GATEWAY, type Config } from '../../config/config.ts';
import { novaKeyOf, novaSectionOf, writesNovaFiles } from '../../config/nova-section.ts';
import { showStatus } from '../../control/control-api.ts';
import { withCaCertificates } from '../../node/image-sources.ts';
import { validateConfig } from '../../node/validate-config.ts';
import {
  cannotWrite,
  checkListenAddresses,
  checkSocketDirectory,
  checkWritable,
  findProxyWarnings,
} from './check-host.ts';
import { obtainKey } from './obtain-key.ts';
import type { ObtainedKey } from './obtain-key.ts';
import { readToken } from './read-token.ts';

export interface JoinOptions {
  readonly config?: string;
  readonly tokenFile?: string;
  readonly force?: boolean;
  readonly fastUnshelve?: boolean;
  readonly start: boolean;
}

/** How long to wait for the newly started daemon to connect to a seeder. */
const CONNECTED_WITHIN_MS = 15_000;
const FIND_NOVA_MS = 10_000;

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
  const isChanged = await redeem(session, token, {
    file,
    before,
    chosen,
    isForced: options.force === true,
    needsFreePorts,
  });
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
  await start(session, { file, isChanged, needsWriter, warnings });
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
  const isChanged = await redeem(session, token, {
    file,
    before,
    chosen,
    isForced: options.force === true,
    needsFreePorts: false,
  });
  const command =
    file === packagedConfig.seeder
      ? 'systemctl enable quarry-seeder && systemctl restart quarry-seeder'
      : `quarry seed -c ${file}`;
  session.terminal.result(
    { isChanged },
    () => `This host is now a seeder. Configure the [origin] section in ${file}, then run: ${command}`,
  );
}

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
async function redeem(session: Session, token: JoinToken, request: JoinRequest): Promise<boolean> {
  const { terminal, clock, signal } = session;
  const { file, before, chosen, isForced } = request;
  const earlier = await readJoinedSettings(file);
  refuseOldNova(earlier, chosen);
  // Check before contacting the seeder, which records every host that it admits.
  await checkSettings(session, request, joinedSettings(token, [], chosen, earlier));
  if (roleOfTicket(token.ticket) === 'seeder') checkSeederFiles(file, before);
  terminal.note(`Connecting to ${token.addresses.map(hostOfAddress).join(', ')} ...`);
  const key = await obtainKey(token, before, { isForced, clock, signal });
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
 * Discovers the Nova API and returns the `nova.url` setting, which enables fast unshelves. Returns no settings if
 * `nova.url` is already configured.
 */
async function findNova({ clock, signal, terminal }: Session, config: Config): Promise<GivenSettings> {
  const { glance } = config.gateway;
  if (glance === '')
    throw new CliError('CLI_BAD_ARGUMENT', '--fast-unshelve requires the Glance endpoint: add --glance URL');
  if (novaSectionOf(config).url !== '') return {};
  const endpoint = { url: glance, caFile: withCaCertificates(config).origin.caFile };
  const finding = within(clock, FIND_NOVA_MS, signal, (options) => findNovaUrl(endpoint, options));
  const url = await finding.catch((cause: unknown) => {
    signal.throwIfAborted();
    throw explainMissingNova(cause);
  });
  terminal.note(`Found the Nova API at ${url}.`);
  return { [novaKeyOf('url')]: url };
}

function explainMissingNova(cause: unknown): CliError {
  const errors: readonly unknown[] = cause instanceof AggregateError ? cause.errors : [cause];
  const message = errors.some(isCertificateError)
    ? "this host does not trust the TLS certificate on the Glance host. Check the certificate's name and validity dates, and add its CA to this host's trust store or set origin.caFile"
    : 'no Nova API responded on the Glance host. Add --unshelve-nova URL, using the endpoint from "openstack endpoint list --service nova" up to and including "/v2.1"';
  const details = { lines: errors.map(messageOf) };
  return new CliError('CLI_BAD_ARGUMENT', `${message}. Nothing was changed on this host`, { details });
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

/**
 * Returns the settings given on the command line. Paths are made absolute, because the daemon has a different working
 * directory.
 */
function chosenSettings(flags: GivenSettings, { node, control, gateway }: Config): GivenSettings {
  const needsGateway = 'gateway.glance' in flags && !('gateway.listen' in flags);
  return {
    ...flags,
    ...('node.dataDirectory' in flags && { 'node.dataDirectory': node.dataDirectory }),
    ...('control.socket' in flags && { 'control.socket': resolve(control.socket) }),
    ...(needsGateway && ['', DEFAULT_GATEWAY].includes(gateway.listen) && { 'gateway.listen': DEFAULT_GATEWAY }),
  };
}

/** Starts the daemon as a systemd service if possible, and otherwise runs it in this process until it is stopped. */
async function start(
  session: Session,
  {
    file,
    isChanged,
    needsWriter,
    warnings,
  }: {
    readonly file: string;
    readonly isChanged: boolean;
    readonly needsWriter: boolean;
    readonly warnings: readonly string[];
  },
): Promise<void> {
  const { terminal } = session;
  const isRunning = (await findStatus(session)) !== undefined;
  if (file === packagedConfig.node && (await hasService())) {
    terminal.note(`Starting ${NODE_SERVICE} ...`);
    await startService({ isRestart: isRunning && isChanged });
    if (needsWriter) await startNovaServices(session, novaSectionOf(session.configIn(file)).writer);
  } else if (isRunning && isChanged) {
    throw new CliError(
      'CLI_INCOMPLETE',
      'the configuration has changed: restart the daemon on this host. To run a second node instead, give it its own --data and --config',
    );
  } else if (!isRunning) {
    terminal.note('This host has joined the cluster. The daemon will run in this terminal until you press Ctrl-C.');
    return await session.runDaemon({ role: 'node', readConfig: () => session.configIn(file) });
  }
  const status = await waitForPeer(session);
  terminal.result(
    { nodeId: status.nodeId, members: status.members, ...(warnings.length > 0 && { warnings }) },
    () => `This host has joined the cluster, which now has ${status.members} hosts.`,
  );
}

async function waitForPeer(session: Session): Promise<DaemonStatus> {
  const { clock, signal } = session;
  const untilMs = clock.now() + CONNECTED_WITHIN_MS;
  for (;;) {
    const status = await findStatus(session);
    if (status && status.members > 1) return status;
    if (clock.now() > untilMs)
      throw new CliError(
        'CLI_INCOMPLETE',
        'the daemon started, but has not connected to another host yet: run "quarry doctor"',
      );
    await clock.sleep(200, { signal });
  }
}

/** Resolves to undefined if no daemon is running on this host. */
async function findStatus({ send }: Session): Promise<DaemonStatus | undefined> {
  return await send(showStatus).catch((error: unknown) => {
    if (codesOf(error).includes('CONTROL_NO_DAEMON')) return undefined;
    throw error;
  });
}

const run = promisify(execFile);
const NODE_SERVICE = 'quarry-node';

/** Whether systemd is running, the node's unit is installed, and the current user is allowed to start it. */
async function hasService(): Promise<boolean> {
  if (!existsSync('/run/systemd/system') || process.getuid?.() !== 0) return false;
  // `systemctl cat` fails if the unit does not exist.
  return await run('systemctl', ['cat', NODE_SERVICE]).then(
    () => true,
    () => false,
  );
}

/** Enables and starts the service. Resolves when the daemon is ready. */
async function startService({ isRestart }: { readonly isRestart: boolean }): Promise<void> {
  try {
    await run('systemctl', ['enable', NODE_SERVICE, 'quarry-standby']);
    await run('systemctl', [isRestart ? 'restart' : 'start', NODE_SERVICE]);
  } catch (cause) {
    throw new CliError(
      'CLI_INCOMPLETE',
      `the configuration was written, but the service failed to start. Check "journalctl -u ${NODE_SERVICE} -n 20" for the cause`,
      { cause },
    );
  }
}

/** Enables and starts the disk writer and the FUSE server. */
async function startNovaServices({ terminal, signal }: Session, socketPath: string): Promise<void> {
  terminal.note('Starting quarry-writer.socket and quarry-fuse ...');
  await run('systemctl', ['enable', '--now', 'quarry-writer.socket']).catch((cause: unknown) => {
    const message =
      'this host has joined, but the disk writer failed to start. Run "systemctl status quarry-writer.socket"';
    throw new CliError('CLI_INCOMPLETE', message, { cause });
  });
  // An unresponsive disk writer is ignored here, because `quarry doctor` reports it.
  const status = await createWriterClient({ socketPath })
    .status({ signal })
    .catch(() => signal.throwIfAborted());
  const unfit = status?.problems.find(({ isPermanent }) => isPermanent);
  if (unfit)
    return terminal.note(`Fast unshelves are not available on this host, because ${unfit.message}. ${unfit.advice}`);
  // Without FUSE, systemd skips the service but reports success, so check that the service is active.
  await run('systemctl', ['enable', '--now', 'quarry-fuse'])
    .then(() => run('systemctl', ['is-active', 'quarry-fuse']))
    .catch(() =>
      terminal.note(
        'quarry-fuse failed to start, so Quarry will write whole base files instead of lazy ones. Check "journalctl -u quarry-fuse".',
      ),
    );
}

type Settings = Readonly<Record<string, Readonly<Record<string, unknown>>>>;

/**
 * Computes the settings for a node that joins the cluster of `token`. `bootstrap` holds the node's existing bootstrap
 * addresses for that cluster, `chosen` the settings given on the command line, and `earlier` the settings written by
 * the previous `quarry join`.
 */
export function joinedSettings(
  token: { readonly seeder: string; readonly addresses: readonly string[] },
  bootstrap: readonly string[],
  chosen: GivenSettings,
  earlier: Settings = {},
): Settings {
  // Drop the old addresses of the token's seeder, and those of any other seeder that used one of the token's addresses.
  const isReplaced = (group: readonly string[]): boolean =>
    group.some((old) => old.endsWith(`/p2p/${token.seeder}`) || token.addresses.some((one) => isSamePlace(one, old)));
  const others = groupByPeer(bootstrap).filter((group) => !isReplaced(group));
  const all: GivenSettings = { ...chosen, 'network.bootstrap': [...others.flat(), ...token.addresses] };
  const settings: Record<string, Readonly<Record<string, unknown>>> = { ...earlier };
  for (const [key, value] of Object.entries(all)) {
    const [section = '', name = ''] = key.split('.');
    settings[section] = { ...settings[section], [name]: value };
  }
  return settings;
}

function isSamePlace(address: string, other: string): boolean {
  return address.replace(/\/p2p\/.*/, '') === other.replace(/\/p2p\/.*/, '');
}

/**
 * Writes the key file, and the `join.toml` drop-in for the configuration file. Resolves to whether anything changed.
 * The daemon's user owns the key, but must not own the settings, because commands that run as root read paths from
 * them.
 */
async function writeNodeConfig(
  file: string,
  { node }: Config,
  { key, settings }: { readonly key: ObtainedKey['file']; readonly settings: Settings },
): Promise<boolean> {
  const path = joinFileOf(file);
  const text = `# Written by "quarry join", which overwrites this file. Put your own settings in a separate file.\n\n${stringify(settings)}`;
  // Never save a new key without the settings that belong to it.
  if (!(await hasContent(path, text))) checkWritable(path);
  await makeDirectory(node.dataDirectory, { mode: 0o700 }).catch(refused(node.dataDirectory));
  const { uid, gid } = await stat(node.dataDirectory);
  const owner = { uid, gid };
  const isNewKey = key !== undefined && (await changeFile(key.path, key.content, { owner, mode: 0o600 }));
  return (await changeFile(path, text, { mode: 0o644 })) || isNewKey;
}

/** Returns the settings written by the previous `quarry join`, or an empty object if this host has never joined. */
export async function readJoinedSettings(file: string): Promise<Settings> {
  // The file does not exist before the first join. Any other error was already reported when the configuration was
  // loaded.
  const text = await readFile(joinFileOf(file), 'utf8').catch(() => '');
  return parse(text) as Settings;
}

/** Returns the path of the drop-in file that `quarry join` writes for the given configuration file. */
function joinFileOf(file: string): string {
  return join(dropInsOf(file), 'join.toml');
}

/** Writes the file, or resolves to false if it already has this content. */
async function changeFile(path: string, content: string, options: Parameters<typeof replaceFile>[2]): Promise<boolean> {
  if (await hasContent(path, content)) return false;
  const directory = dirname(path);
  if (!existsSync(directory)) {
    await makeDirectory(directory).catch(refused(path));
    await chmod(directory, 0o755).catch(refused(path)); // The umask could lock out the daemon's user.
  }
  await replaceFile(path, content, options).catch(refused(path));
  return true;
}

async function hasContent(path: string, content: string): Promise<boolean> {
  // An unreadable file is replaced. If that also fails, the write error is reported.
  return (await readFile(path, 'utf8').catch(() => undefined)) === content;
}

function refused(path: string): (cause: unknown) => never {
  return (cause) => {
    throw cannotWrite(path, cause);
  };
}
