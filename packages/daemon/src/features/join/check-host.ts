/** Checks that this host can use valid settings: that it has their addresses and can write their files. */
import { accessSync, constants, existsSync, statSync } from 'node:fs';
import { dirname, resolve } from 'node:path';
import { readFilesOfProcess } from '@quarry/nova/host';
import { errorCode } from '@quarry/runtime';
import { CliError } from '../../cli/cli-error.ts';
import { showTcp } from '../../cluster/explain-connection.ts';
import { listenOnce, portsOf } from '../../cluster/listen-ports.ts';
import { findNovaComputes, gatewayUrlOf } from '../../common/nova-endpoint.ts';
import { findProxyProblem } from '../../common/nova-proxy.ts';
import { DEFAULT_GATEWAY, type Config } from '../../config/config.ts';
import { novaSectionOf } from '../../config/nova-section.ts';
import { parseHostAndPort } from '../../config/value-kind.ts';

/**
 * Rejects with CLI_BAD_ARGUMENT if the daemon could not listen on one of its addresses. A port that is in use counts
 * only with `needsFreePorts`, because it may otherwise belong to this host's own daemon. The gateway's port never
 * counts, because systemd or the standby holds it while the daemon is stopped.
 */
export async function checkListenAddresses(
  config: Config,
  { needsFreePorts }: { readonly needsFreePorts: boolean },
): Promise<void> {
  for (const { setting, host, port } of portsOf(config)) {
    const problem = await listenOnce(host, needsFreePorts && setting !== 'gateway.listen' ? port : 0);
    if (problem === undefined) continue;
    const advice = problem === 'EADDRINUSE' ? 'Choose a free port' : "Choose one of this host's addresses";
    throw new CliError(
      'CLI_BAD_ARGUMENT',
      `cannot listen on ${showTcp({ host, port })} (${problem}). ${advice} for ${setting}`,
    );
  }
}

/**
 * Returns a warning if the running nova-compute would send its requests for the gateway to a web proxy. This does not
 * prevent the join, because the fix requires the same restart of nova-compute as the switch to the gateway.
 */
export async function findProxyWarnings(config: Config, root = '/'): Promise<readonly string[]> {
  const address = parseHostAndPort(config.gateway.listen || DEFAULT_GATEWAY);
  const gateway = address && URL.parse(gatewayUrlOf(address));
  if (!gateway) return [];
  for (const process of await findNovaComputes(root, novaSectionOf(config).instancesPath)) {
    const { environment = {} } = await readFilesOfProcess(process);
    const problem = findProxyProblem(environment, gateway, { isInUse: false });
    if (problem) return [`${problem.message}. ${problem.advice}`];
  }
  return [];
}

/** @throws CliError CLI_BAD_ARGUMENT if the control socket's directory will not exist when the daemon starts */
export function checkSocketDirectory({ node, control }: Config): void {
  const directory = dirname(resolve(control.socket));
  // systemd creates the service's directory in /run only when the service starts.
  const isCreated = `${node.dataDirectory}/`.startsWith(`${directory}/`) || directory.startsWith('/run/');
  if (isCreated || (existsSync(directory) && statSync(directory).isDirectory())) return;
  throw new CliError(
    'CLI_BAD_ARGUMENT',
    `the directory ${directory} for control.socket does not exist. Create it, or choose another path with --socket`,
  );
}

/** @throws CliError CLI_BAD_ARGUMENT if this process cannot create or replace the file */
export function checkWritable(path: string): void {
  let directory = dirname(resolve(path));
  while (!existsSync(directory)) directory = dirname(directory);
  try {
    accessSync(`${directory}/`, constants.W_OK); // the slash makes this fail for anything but a directory
  } catch (cause) {
    throw cannotWrite(path, cause);
  }
}

export function cannotWrite(path: string, cause: unknown): CliError {
  return new CliError(
    'CLI_BAD_ARGUMENT',
    `cannot write ${path} (${errorCode(cause) ?? String(cause)}): run this command as root, or choose other paths with --config and --data`,
    { cause },
  );
}
