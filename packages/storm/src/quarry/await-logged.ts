import { readFile } from 'node:fs/promises';
import { join } from 'node:path';
import { pollUntilSolved } from '@quarry/rig';
import type { RunContext } from '../download-method.ts';
import { LoadTestError } from '../load-test-error.ts';
import type { ClusterDaemon } from './storm-topology.ts';

const POLL_MS = 500;
const LOGGED_WITHIN_MS = 600_000;

/**
 * Resolves once the daemon has logged `message` for each of the given image IDs.
 * @throws LoadTestError STORM_PART_FAILED after ten minutes, or if the daemon logs `refusal`
 */
export async function awaitLogged(
  context: Pick<RunContext, 'clock' | 'signal'>,
  { name, directory }: ClusterDaemon,
  { message, refusal, ids }: { readonly message: string; readonly refusal?: string; readonly ids: readonly string[] },
): Promise<void> {
  if (ids.length === 0) return;
  await pollUntilSolved(context, { everyMs: POLL_MS, limitMs: LOGGED_WITHIN_MS }, async () => {
    const log = await readFile(join(directory, 'daemon.log'), { encoding: 'utf8', signal: context.signal });
    const lines = log.split('\n');
    const refused = refusal !== undefined && lines.find((line) => line.includes(refusal));
    if (refused) throw new LoadTestError('STORM_PART_FAILED', `${name}: ${refused}`);
    const logged = lines.filter((line) => line.includes(message));
    const missing = ids.find((id) => !logged.some((line) => line.includes(id)));
    return missing && `${name} has not logged "${message}" for image ${missing}; see its daemon.log`;
  });
}
