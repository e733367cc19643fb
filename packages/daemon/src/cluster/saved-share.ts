import { readFile } from 'node:fs/promises';
import { join } from 'node:path';
import { tryJson } from '@quarry/runtime/schema';
import { decodeSetting } from '@quarry/tracker';
import * as v from 'valibot';
import type { Config } from '../config/config.ts';

/**
 * Returns this host's share of the Glance read limit in bytes per second, for a gateway whose node fails to start. The
 * share is computed from the signed limit and the member list that the node last saved. A corrupt file is treated as
 * missing.
 */
export async function readSavedShare({ node, limits }: Config): Promise<number> {
  // Neither file exists on a host that has never reached a seeder.
  const read = (name: string): Promise<string> => readFile(join(node.dataDirectory, name), 'utf8').catch(() => '');
  const settings = tryJson(v.array(v.string()), await read('orders.json')) ?? [];
  const { members = [] } = tryJson(v.object({ members: v.array(v.unknown()) }), await read('members.json')) ?? {};
  const [signed = limits.originBytesPerSecond] = settings.flatMap(rateIn);
  return signed / (1 + members.length);
}

function rateIn(setting: string): number[] {
  try {
    const { change } = decodeSetting(Buffer.from(setting, 'base64'));
    return change.kind === 'seederBudget' ? [change.budget.bytesPerSecond] : [];
  } catch {
    return []; // skip a corrupt entry
  }
}
