import { CodedError } from '@quarry/runtime';
import { explainDataFinding } from './data-problems.ts';
import type { QuarrySwarm } from './quarry-swarm.ts';

/**
 * The cluster for downloads that Nova waits for. While this host is known to get no data from other hosts, all that
 * needs them rejects at once with SWARM_CUT_OFF. The download then reads the origin, within the limit.
 */
export function unlessCutOff(swarm: QuarrySwarm): { readonly swarm: QuarrySwarm; readonly reads: QuarrySwarm } {
  const guard =
    <Args extends unknown[], Result>(work: (...args: Args) => Promise<Result>) =>
    async (...args: Args): Promise<Result> => {
      const finding = swarm.dataFinding();
      if (finding?.problem !== 'receives-nothing') return await work(...args);
      throw new CodedError('SWARM_CUT_OFF', explainDataFinding(finding).says, { canRetry: true });
    };
  const guarded: QuarrySwarm = {
    ...swarm,
    findRecords: guard(swarm.findRecords),
    findManifest: guard(swarm.findManifest),
    findDescriptor: guard(swarm.findDescriptor),
    fetch: guard(swarm.fetch),
    awaitTurn: guard(swarm.awaitTurn),
  };
  return { swarm: guarded, reads: guarded };
}
