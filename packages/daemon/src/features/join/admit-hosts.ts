/** The seeder side of `quarry join`. A certificate is added to the host list before it is sent to the new host. */
import { networkInterfaces } from 'node:os';
import type { JoinHandler } from '@quarry/network';
import { createTokenBucket, type Clock, type Logger } from '@quarry/runtime';
import type { HostList, KnownHost } from '../../cluster/host-list.ts';
import { hostOfAddress } from '../../cluster/member-names.ts';
import type { QuarrySwarm } from '../../cluster/quarry-swarm.ts';
import type { OperatorState } from '../../operator/operator-state.ts';
import { findJoinRefusal, MAX_UNAPPROVED_HOSTS } from './decide-join.ts';

interface AdmitDeps {
  readonly self: Pick<KnownHost, 'peer'>;
  readonly swarm: Pick<QuarrySwarm, 'services' | 'publishSetting'>;
  readonly hostList: Pick<HostList, 'all'>;
  readonly operator: Pick<OperatorState, 'hosts' | 'banned' | 'audit'>;
  readonly clock: Clock;
  readonly logger: Logger;
}

/**
 * Rate limit for host list changes. Without it, a host with a token could rename itself repeatedly and push all other
 * entries out of the audit log.
 */
const CHANGES = { burst: MAX_UNAPPROVED_HOSTS, tokensPerSecond: 0.1 };

/** Wraps `redeem`, which validates the token and signs the certificate, with the admission checks. */
export function admitHosts(
  { self, swarm, hostList, operator, clock, logger }: AdmitDeps,
  redeem: JoinHandler,
): JoinHandler {
  const changes = createTokenBucket({ ...CHANGES, nowMs: clock.now() });
  const addressesOf = ({ peer }: KnownHost): readonly string[] => {
    if (peer === self.peer)
      return Object.values(networkInterfaces()).flatMap((all = []) => all.map(({ address }) => address));
    return swarm.services.client.members().get(peer)?.addresses.map(hostOfAddress) ?? [];
  };
  return async (request) => {
    const { peer, name, zone, address } = request;
    // Check for a removal or ban before checking the token. A ban also revokes the token, but reporting a revoked token
    // would wrongly suggest that a new one would help.
    if (operator.hosts.removed.has(peer)) return { verdict: 'removed' };
    if (operator.banned.has(peer)) return { verdict: 'banned' };
    const answer = await redeem(request);
    if (answer.verdict === 'used') logger.warn('refused a seeder token that has already been used', { name, address });
    if (answer.clusterKey) {
      logger.warn('sent the cluster key to a new seeder that presented a join token', { name, address });
      const what = { host: name, peer, role: 'seeder', zone, address, hasClusterKey: true };
      await operator.audit.note({ action: 'join', who: { via: 'swarm', peer: self.peer }, what });
    }
    if (!answer.certificate) return answer;

    const known = operator.hosts.entries.get(peer);
    if (known?.name !== name || known.zone !== zone) {
      const isOnSeederMachine = (seeder: KnownHost): boolean => addressesOf(seeder).includes(address);
      const refusal = findJoinRefusal({ peer, name, isOnSeederMachine }, hostList.all());
      if (refusal || !changes.tryTake(clock.now(), 1)) return { verdict: refusal ?? 'too-many' };
      const version = known?.version ?? '';
      await swarm.publishSetting({
        kind: 'host',
        peer,
        role: 'node',
        name,
        zone,
        hasClusterKey: false,
        address,
        version,
      });
      logger.info('issued a certificate to a node that presented a join token', { name, peer, address });
    }
    return { ...answer, isWaiting: operator.hosts.approvals.get(peer)?.name !== name };
  };
}
