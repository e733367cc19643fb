import type { ReportingHost } from './cluster-findings.ts';
import type { ProblemReports } from './problem-reports.ts';
import type { QuarrySwarm } from './quarry-swarm.ts';

/** Returns the other connected hosts, each with the health that it has reported. Only a seeder receives the reports. */
export function listReportingHosts(
  swarm: Pick<QuarrySwarm, 'members'>,
  problems: Pick<ProblemReports, 'healthOf'>,
  names: ReadonlyMap<string, string>,
): ReportingHost[] {
  return swarm.members().map((member) => ({
    peer: member.peer,
    role: member.role,
    host: names.get(member.peer) || member.peer,
    health: problems.healthOf(member.peer),
  }));
}
