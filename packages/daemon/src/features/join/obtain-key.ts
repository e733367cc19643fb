/**
 * Exchanges a join token for this host's key file, which holds host credentials on a node and the cluster key on a
 * seeder.
 */
import { systemRandom, errorCode, isCodedError, messageOf } from '@quarry/runtime';
import type { Abortable, Clock } from '@quarry/runtime';
import { CliError } from '../../cli/cli-error.ts';
import { explainConnection, probePort, tcpOf } from '../../cluster/explain-connection.ts';
import { createIdentity, encodeHostKey, fetchAdmission, findKeys, roleOfTicket } from '../../cluster/open-network.ts';
import type { Admission, JoinToken } from '../../cluster/open-network.ts';
import { hostKeyFileOf } from '../../config/config.ts';
import type { Config } from '../../config/config.ts';

export interface ObtainedKey {
  /** Undefined if the host keeps its existing key. */
  readonly file: { readonly path: string; readonly content: string } | undefined;
  /** Whether the host was already a member of this cluster, in which case it keeps its other seeders' addresses. */
  readonly isSameCluster: boolean;
  /** A status message or next step for the operator. */
  readonly notice: string | undefined;
}

/** Maximum random delay before a retry. Many hosts joining at the same time can overload the seeder. */
const MAX_PAUSE_MS = 15_000;
const MAX_ATTEMPTS = 5;

/**
 * Obtains the key without changing anything on this host. With `isForced`, the host is given a new identity and can
 * switch to another cluster. Rejects with CliError, or with SWARM_BAD_IDENTITY if the seeder refuses.
 */
export async function obtainKey(
  token: JoinToken,
  config: Config,
  {
    isForced,
    hostName,
    clock,
    signal,
  }: Abortable & { readonly isForced: boolean; readonly hostName: string; readonly clock: Clock },
): Promise<ObtainedKey> {
  const role = roleOfTicket(token.ticket);
  const own = isForced ? undefined : await findKeys(config, role);
  const identity = own?.joined?.identity ?? (await createIdentity(systemRandom));
  const host = { identity, name: hostName, zone: config.node.zone };
  let admission: Admission;
  try {
    admission = await waitForAdmission(token, host, { clock, signal });
  } catch (error) {
    signal.throwIfAborted();
    const failure = errorCode(error) === 'SWARM_BAD_IDENTITY' ? error : notConnected(token, error);
    const hasJoined = own !== undefined && config.network.bootstrap.some((one) => one.endsWith(`/p2p/${token.seeder}`));
    if (!hasJoined || isHostRejected(error)) throw failure;
    const { name, zone } = own.joined?.certificate ?? host;
    if (name !== host.name || zone !== host.zone)
      throw new CliError(
        'CLI_BAD_ARGUMENT',
        `this host keeps the name "${name}" and the zone "${zone}": ${messageOf(failure)}`,
        {
          cause: error,
        },
      );
    // A host that has already joined treats this failure as success, because playbooks and containers rerun the
    // command, even after the token has expired or while the seeder is down.
    const reason = failure === error ? messageOf(error) : explainConnection(token.addresses[0] ?? '', error).message;
    return {
      file: undefined,
      isSameCluster: true,
      notice: `This host is keeping its existing key. No new key was issued, because ${reason}.`,
    };
  }
  if (own && Buffer.compare(own.cluster, admission.cluster) !== 0)
    throw new CliError(
      'CLI_BAD_ARGUMENT',
      `this host belongs to another cluster: its key in ${own.path} is not from the seeder's cluster. Use --force to replace the key`,
    );
  const file =
    'clusterKey' in admission
      ? { path: config.network.clusterKeyFile, content: `${admission.clusterKey}\n` }
      : { path: hostKeyFileOf(config), content: encodeHostKey(admission) };
  const isWaiting = 'isWaiting' in admission && admission.isWaiting;
  const nextStep = `To allow this host to store replicas of shelved instances, run this on a seeder: quarry hosts approve ${host.name}`;
  return { file, isSameCluster: own !== undefined, notice: isWaiting ? nextStep : undefined };
}

/** Whether the seeder rejected the host itself, rather than just its token. */
function isHostRejected(error: unknown): boolean {
  const verdict = isCodedError(error) ? error.details.verdict : undefined;
  return verdict !== undefined && verdict !== 'expired' && verdict !== 'revoked' && verdict !== 'used';
}

/**
 * Requests admission. Retries a limited number of times if the seeder does not respond although its port is open, which
 * suggests overload.
 */
export async function waitForAdmission(
  token: JoinToken,
  host: Parameters<typeof fetchAdmission>[1],
  options: Abortable & { readonly clock: Clock },
): Promise<Admission> {
  const ports = token.addresses.flatMap((address) => tcpOf(address) ?? []);
  for (let attempt = 1; ; attempt += 1) {
    try {
      return await fetchAdmission(token, host, options);
    } catch (error) {
      if (errorCode(error) !== 'SWARM_UNREACHABLE' || attempt === MAX_ATTEMPTS) throw error;
      const problems = await Promise.all(ports.map((port) => probePort(port, options)));
      if (!problems.includes(undefined)) throw error;
    }
    await options.clock.sleep(systemRandom.next() * MAX_PAUSE_MS, options);
  }
}

function notConnected({ addresses }: JoinToken, error: unknown): CliError {
  const { message, advice } = explainConnection(addresses[0] ?? '', error);
  return new CliError(
    'CLI_NOT_CONNECTED',
    `${message}. ${advice} Nothing was changed on this host. Run the command again once this is fixed`,
    { cause: error },
  );
}
