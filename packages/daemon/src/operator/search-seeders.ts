/**
 * Searches the audit logs of all seeders. Each seeder logs only the keys that it issues itself, so all logs are needed
 * to find every host that has received a private image.
 */
import type { Abortable, Logger } from '@quarry/runtime';
import * as v from 'valibot';
import type { HostList, KnownHost } from '../cluster/host-list.ts';
import type { QuarrySwarm } from '../cluster/quarry-swarm.ts';
import type { AuditQuery } from '../common/call-types.ts';
import type { AuditReport } from '../control/control-api.ts';
import { ControlError } from '../control/control-error.ts';
import { entrySchema } from '../control/read-audit.ts';
import type { OperatorState } from './operator-state.ts';

export interface SearchDeps {
  readonly self: Pick<KnownHost, 'peer' | 'role'>;
  readonly hostList: Pick<HostList, 'all'>;
  readonly swarm: Pick<QuarrySwarm, 'requestReport'>;
  readonly operator: Pick<OperatorState, 'audit'>;
  readonly logger: Logger;
}

/** Bounded because a report from another host is limited to 1 MiB. */
const MAX_REMOTE_ENTRIES = 1000;

/** See `searchAudit`. */
export async function searchSeeders(
  { self, hostList, swarm, operator, logger }: SearchDeps,
  query: AuditQuery,
  { signal }: Abortable,
): Promise<AuditReport> {
  const isHistory = query.image !== undefined || query.host !== undefined;
  if (isHistory && self.role !== 'seeder')
    throw new ControlError(
      'CONTROL_BAD_REQUEST',
      'only seeders log host and image events: run this command on a seeder',
    );
  const entries = [...(await operator.audit.read(query))];
  const missingSeeders: string[] = [];
  let isTruncated = false;
  const search = async ({ peer, name }: KnownHost): Promise<void> => {
    const remoteQuery = { ...query, keys: 'only', limit: Math.min(query.limit, MAX_REMOTE_ENTRIES) };
    try {
      const found = v.parse(v.array(entrySchema), await swarm.requestReport(peer, 'audit', remoteQuery, { signal }));
      entries.push(...found);
      isTruncated ||= found.length === remoteQuery.limit;
    } catch (error) {
      signal.throwIfAborted();
      logger.debug("cannot fetch a seeder's audit log", { peer, error });
      missingSeeders.push(`${name} (${peer})`);
    }
  };
  const hosts = self.role === 'seeder' ? hostList.all() : [];
  const seeders = hosts.filter(({ role, peer }) => role === 'seeder' && peer !== self.peer);
  await Promise.all(seeders.filter(({ state }) => state !== 'removed').map(search));
  entries.sort((a, b) => Date.parse(a.at) - Date.parse(b.at));
  return {
    entries: entries.slice(-query.limit),
    missingSeeders,
    removedSeeders: seeders.flatMap(({ state, name, peer }) => (state === 'removed' ? `${name} (${peer})` : [])),
    isTruncated: isTruncated || entries.length >= query.limit,
  };
}
