import { readFile } from 'node:fs/promises';
import { join } from 'node:path';
import { replaceFile } from '@quarry/runtime';
import type { Lifecycle, Logger } from '@quarry/runtime';
import { tryJson } from '@quarry/runtime/schema';
import { memberMessage } from '@quarry/tracker';
import type { Member, TrackerDeps } from '@quarry/tracker';
import * as v from 'valibot';
import type { Config } from '../config/config.ts';

const savedList = v.object({ cluster: v.string(), members: v.array(v.unknown()) });

/**
 * The members of the last run, among which a host looks for a tracker while no seeder answers. The tracker sends the
 * list again, so a damaged file counts as empty, and a failed write is only logged. The list of another cluster
 * counts as empty, too.
 */
export async function openMemberFile(
  { config, cluster: key, logger }: { readonly config: Config; readonly cluster: Uint8Array; readonly logger: Logger },
  lifecycle: Lifecycle,
): Promise<Pick<TrackerDeps, 'savedMembers' | 'saveMembers'>> {
  const path = join(config.node.dataDirectory, 'members.json');
  // Without the list, the host finds the members through the seeders.
  const saved = tryJson(savedList, await readFile(path, 'utf8').catch(() => ''));
  const cluster = Buffer.from(key).toString('hex');
  let writing = Promise.resolve();
  lifecycle.onClose('the list of members', () => writing);
  return {
    savedMembers: saved?.cluster === cluster ? saved.members.flatMap(checked) : [],
    saveMembers(members) {
      writing = writing
        .then(() => replaceFile(path, `${JSON.stringify({ cluster, members })}\n`))
        .catch((error: unknown) => logger.warn('cannot save the list of members', { path, error }));
    },
  };
}

/** Applies the checks that a member from the network gets. */
function checked(value: unknown): Member[] {
  try {
    return [memberMessage.decode(memberMessage.encode(value as Member))];
  } catch {
    return []; // a damaged entry
  }
}
