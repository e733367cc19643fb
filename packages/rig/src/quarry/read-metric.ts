import { showMetrics } from '@quarry/daemon';
import { PartError } from '../system/part-error.ts';
import type { Member } from './cluster.ts';

/**
 * Reads one series, such as `quarry_pins{owner="shelve"}`.
 * @throws PartError if the daemon does not list it, so that a wrong name cannot pass as a count of zero
 */
export async function readMetric({ client }: Pick<Member, 'client'>, series: string): Promise<number> {
  const line = (await client.call(showMetrics)).split('\n').find((each) => each.startsWith(`${series} `));
  if (line === undefined) throw new PartError(`the daemon has no metric ${series}`);
  return Number(line.slice(series.length));
}
