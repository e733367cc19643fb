import { passthroughReasonOf } from '../common/warnings.ts';
import type { HealthCheck } from '../control/control-server.ts';
import type { Core } from './node.ts';

/**
 * Handles `GET /healthz` for load balancers and monitoring. Returns 200 if this node is healthy, and otherwise 503 with
 * the reason.
 */
export function createHealthCheck({ base, operator, cluster, images }: Core): HealthCheck {
  const { swarm } = cluster;
  const findProblem = (): string | undefined => {
    if (operator.summary().isDraining) return 'this host is being drained';
    if (passthroughReasonOf(base.warnings))
      return "this host is in passthrough mode and only forwards Nova's requests to Glance";
    if (images.expectsPeers && swarm.members().length === 0) return 'no other host in the cluster is connected';
    if (swarm.dataFinding()?.problem === 'receives-nothing') return 'this host receives no data from other hosts';
    return undefined;
  };
  return () => {
    const problem = findProblem();
    return {
      kind: 'bytes',
      status: problem === undefined ? 200 : 503,
      headers: { 'content-type': 'text/plain' },
      body: `${problem ?? 'ready'}\n`,
    };
  };
}
