/**
 * The seeder side of `quarry hosts remove`. The host is asked to delete its private images first, because it can no
 * longer be reached once its certificate is revoked.
 */
import type { PinService } from '@quarry/pins';
import type { Abortable, Clock } from '@quarry/runtime';
import { amount } from '@quarry/runtime/schema';
import * as v from 'valibot';
import type { KnownHost } from '../../cluster/host-list.ts';
import type { QuarrySwarm } from '../../cluster/quarry-swarm.ts';
import { DaemonError } from '../../common/daemon-error.ts';
import type { Caller } from '../../control/control-call.ts';
import { eventOf, MAX_AUDIT_ENTRIES } from '../../control/read-audit.ts';
import { callMember } from '../../operator/member-routes.ts';
import type { OperatorState } from '../../operator/operator-state.ts';
import { leaveCluster } from './api.ts';
import type { LeaveProgress, PlannedRemoval, Removal } from './api.ts';
import { findHost } from './plan-approval.ts';
import { searchSeeders, type SearchDeps } from '../../operator/search-seeders.ts';

interface RemovalDeps extends SearchDeps {
  readonly swarm: Pick<QuarrySwarm, 'requestReport' | 'callMember' | 'publishSetting'>;
  readonly operator: Pick<OperatorState, 'audit' | 'hosts'>;
  readonly pins: Pick<PinService, 'list'>;
  readonly clock: Clock;
}

const progressSchema = v.variant('state', [
  v.object({ state: v.literal('deleting') }),
  v.object({ state: v.literal('refused'), reason: v.string() }),
  v.object({ state: v.literal('deleted'), images: amount, bytes: amount, leftBytes: amount }),
]);
/** Each request takes up to 5 seconds. The limit stops a compromised host from delaying its removal indefinitely. */
const MAX_REQUESTS = 60;

/**
 * Resolves the host to remove. A name that matches two valid certificates is rejected, because a removal cannot be
 * undone. An already removed host is accepted, so that the command is idempotent.
 * @throws DaemonError DAEMON_BAD_REQUEST
 */
export function planRemoval(
  { self, hostList, pins }: Pick<RemovalDeps, 'self' | 'hostList' | 'pins'>,
  name: string,
): PlannedRemoval {
  const host = findHost(name, hostList.all(), ({ peer, state }) => Number(state === 'removed' || peer === self.peer));
  if (host.peer === self.peer)
    throw new DaemonError('DAEMON_BAD_REQUEST', 'a seeder cannot remove itself. Run the command on another seeder');
  const lazyPins = pins.list().filter(({ owner, requester }) => owner === 'lazy' && requester === host.peer);
  return { host, lazyFiles: lazyPins.length };
}

/** @throws DaemonError DAEMON_BAD_REQUEST if instances still depend on the host's cluster membership */
export async function removeHost(
  deps: RemovalDeps,
  host: KnownHost,
  options: Abortable & { readonly caller: Caller },
): Promise<Removal> {
  const { peer, name } = host;
  const progress = host.isConnected ? await awaitLeaving(deps, host, options) : undefined;
  if (progress?.state === 'refused')
    throw new DaemonError(
      'DAEMON_BAD_REQUEST',
      `${name} was not removed: ${progress.reason}. Run "quarry drain --node ${name}" first. If you do not trust the host, ban it`,
    );
  const deleted = progress?.state === 'deleted' ? progress : null;
  const isClean = deleted?.leftBytes === 0;
  const reason = isClean ? 'its private images were deleted' : 'private images may remain on it';
  if (host.state !== 'removed') await deps.swarm.publishSetting({ kind: 'removal', peer, name, reason });
  await deps.operator.hosts.save();
  if (isClean) return { host, deleted, mayRemain: [], mayHaveMore: false };
  const { entries, missingSeeders, removedSeeders, isTruncated } = await searchSeeders(
    deps,
    { sinceMs: 0, limit: MAX_AUDIT_ENTRIES, keys: 'only', host: peer },
    options,
  );
  const events = entries.toReversed().flatMap((entry) => eventOf(entry) ?? []);
  const images = new Map(events.map(({ image, imageName }) => [image, { image, name: imageName }]));
  const mayHaveMore = host.role === 'seeder' || isTruncated || missingSeeders.length + removedSeeders.length > 0;
  return { host, deleted, mayRemain: [...images.values()], mayHaveMore };
}

/** Waits for the host to delete its private images. Resolves to undefined if the host fails or does not respond. */
async function awaitLeaving(
  deps: RemovalDeps,
  { peer, name }: KnownHost,
  { caller, signal }: Abortable & { readonly caller: Caller },
): Promise<LeaveProgress | undefined> {
  try {
    for (let requests = 0; requests < MAX_REQUESTS; requests += 1) {
      const answer = await callMember(peer, { path: leaveCluster.path, body: {}, caller, name }, deps, { signal });
      const progress = v.parse(progressSchema, answer);
      if (progress.state !== 'deleting') return progress;
    }
  } catch (error) {
    signal.throwIfAborted();
    deps.logger.warn('host did not delete its private images before removal', { peer, error });
  }
  return undefined;
}
