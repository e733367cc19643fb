import { summaryPaths } from '@quarry/summaries';
import type { ClusterSummary, MemberSummary } from '@quarry/summaries';
import { query } from '../control/control-call.ts';
import type { SendCall } from '../control/control-client.ts';

export type AbsentHost = Pick<MemberSummary, 'peer' | 'host' | 'zone' | 'role'>;

const showCluster = query<ClusterSummary>(summaryPaths.cluster);

/** Lists the cluster members that are currently disconnected. Only a seeder tracks them. */
export async function findAbsentHosts(send: SendCall): Promise<readonly AbsentHost[]> {
  const { members } = await send(showCluster);
  return members.flatMap(({ state, peer, host, zone, role }) => (state === 'silent' ? { peer, host, zone, role } : []));
}

export function absentHostsText(hosts: readonly AbsentHost[]): string {
  return hosts.map(({ peer, host }) => host || peer).join(', ');
}
