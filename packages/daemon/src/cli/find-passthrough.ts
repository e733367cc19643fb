/**
 * The standby's explanation of why this host is in passthrough mode, for use when the node cannot respond to a command.
 */
import { hostname } from 'node:os';
import { resolve } from 'node:path';
import { messageOf } from '@quarry/runtime';
import type { Finding } from '@quarry/summaries';
import { connectToStandby } from '../common/standby-connection.ts';
import type { PassthroughReason } from '../common/standby-protocol.ts';
import type { Session } from './feature-cli.ts';

export interface Passthrough {
  readonly finding: Finding;
  /** False if the node is frozen, or if invalid settings make it impossible to find the node's control socket. */
  readonly canQueryNode: boolean;
}

const LOG = '"journalctl -u quarry-node -n 20"';
const TEXTS: Readonly<Record<PassthroughReason, readonly [why: string, advice: string]>> = {
  absent: ['the node daemon is not running', `Run "systemctl start quarry-node". If that fails, check ${LOG}.`],
  starting: ['the node daemon is still starting', `If this persists, check ${LOG}.`],
  stopping: ['the node daemon is stopping', 'The node finishes its active transfers before it exits.'],
  frozen: ['the node daemon is not responding', 'systemd will restart the node within a minute.'],
  unstable: ['the node daemon has crashed repeatedly', `Check ${LOG} for the cause.`],
};

/**
 * Returns undefined if no standby is forwarding requests, or if the command targets a different daemon on this host.
 */
export async function findPassthrough({
  clock,
  config,
}: Pick<Session, 'clock' | 'config'>): Promise<Passthrough | undefined> {
  using connection = connectToStandby(clock);
  const { reason, settings, problem } = (await connection.send()) ?? {};
  if (!reason || !settings) return undefined;
  const state =
    problem === undefined
      ? "is in passthrough mode, forwarding Nova's requests to Glance"
      : `cannot download images (${problem})`;
  const describe = (why: string, advice: string): Finding => ({
    check: 'gateway',
    level: 'error',
    message: `${hostname()} ${state}, because ${why}`,
    advice,
  });
  try {
    if (resolve(config().control.socket) !== settings.controlSocket) return undefined;
  } catch (error) {
    const advice = 'Fix the settings, run "quarry config check", and restart quarry-node.';
    return { finding: describe(`its settings are invalid (${messageOf(error)})`, advice), canQueryNode: false };
  }
  return { finding: describe(...TEXTS[reason]), canQueryNode: reason !== 'frozen' };
}
