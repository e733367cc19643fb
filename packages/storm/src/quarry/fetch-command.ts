import { peakRssMiBOf, placeOf, runToEnd } from '@quarry/rig';
import type { Abortable } from '@quarry/runtime';
import type { RunContext } from '../download-method.ts';
import { LoadTestError } from '../load-test-error.ts';
import type { LoadTestCluster } from './storm-topology.ts';

const SAMPLE_MS = 100;

/**
 * Runs `quarry fetch` on a host, as an operator would. Resolves to the command's peak memory in MiB, as last sampled
 * before it exited.
 * @throws LoadTestError STORM_PART_FAILED
 */
export async function runFetch(
  { network, clock }: Pick<RunContext, 'network' | 'clock'>,
  { nodes, bundle }: Pick<LoadTestCluster, 'nodes' | 'bundle'>,
  { host, id, file }: { readonly host: number; readonly id: string; readonly file: string },
  { signal }: Abortable,
): Promise<number> {
  const node = nodes[host];
  if (!node) throw new LoadTestError('STORM_PART_FAILED', `the node on host ${host} is not running`);
  let peakRssMiB = 0;
  let cancel = (): void => {};
  const sample = (pid: number): void => {
    void peakRssMiBOf(pid).then((rssMiB) => (peakRssMiB = Math.max(peakRssMiB, rssMiB)));
    cancel = clock.after(SAMPLE_MS, () => sample(pid));
  };
  const command = [process.execPath, bundle, 'fetch', id, file, '--overwrite', '--data', node.directory];
  try {
    await runToEnd(command, { signal, prefix: placeOf(network, host).prefix, onStart: sample });
    return peakRssMiB;
  } finally {
    cancel();
  }
}
