import { CodedError } from '@quarry/runtime';
import { explainDataFinding } from './data-problems.ts';
import type { QuarrySwarm } from './quarry-swarm.ts';

/**
 * Wraps the swarm for downloads that Nova is waiting on. While this host is known to receive no data from peers, every
 * operation that depends on them fails fast with SWARM_PARTITIONED. The download then falls back to the origin, subject
 * to the origin read limit.
 */
export function unlessPartitioned(swarm: QuarrySwarm): { readonly swarm: QuarrySwarm; readonly reads: QuarrySwarm } {
  const guard = async <T>(work: () => Promise<T>): Promise<T> => {
    const finding = swarm.dataFinding();
    if (finding?.problem !== 'receives-nothing') return await work();
    throw new CodedError('SWARM_PARTITIONED', explainDataFinding(finding).message, { canRetry: true });
  };
  const guarded: QuarrySwarm = {
    ...swarm,
    findRecords: (ref, options) => guard(() => swarm.findRecords(ref, options)),
    findManifest: (id, abortOptions) => guard(() => swarm.findManifest(id, abortOptions)),
    findDescriptor: (id, options) => guard(() => swarm.findDescriptor(id, options)),
    fetch: (wants, options) => guard(() => swarm.fetch(wants, options)),
    awaitSignature: (image, options) => guard(() => swarm.awaitSignature(image, options)),
  };
  return { swarm: guarded, reads: guarded };
}
