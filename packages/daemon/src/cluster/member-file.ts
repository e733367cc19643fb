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
 * Persists the member list across restarts, so that a host can look for a tracker among the members while no seeder
 * responds. The tracker resends the list, so a corrupt file is treated as empty and a write failure is only logged. A
 * list from a different cluster is also treated as empty.
 */
export async function openMemberFile(
  { config, cluster: key, logger }: { readonly config: Config; readonly cluster: Uint8Array; readonly logger: Logger },
  lifecycle: Lifecycle,
): Promise<Pick<TrackerDeps, 'savedMembers' | 'saveMembers'>> {
  const path = join(config.node.dataDirectory, 'members.json');
  // If the file is unreadable, the host discovers the members through the seeders.
  const saved = tryJson(savedList, await readFile(path, 'utf8').catch(() => ''));
  const cluster = Buffer.from(key).toString('hex');
  let writing = Promise.resolve();
  lifecycle.onClose('the member list', () => writing);
  return {
    savedMembers: saved?.cluster === cluster ? saved.members.flatMap(checked) : [],
    saveMembers(members) {
      writing = writing
        .then(() => replaceFile(path, `${JSON.stringify({ cluster, members })}\n`))
        .catch((error: unknown) => logger.warn('cannot save the member list', { path, error }));
    },
  };
}

/** Validates a saved member in the same way as one received from the network. */
function checked(value: unknown): Member[] {
  try {
    return [memberMessage.decode(memberMessage.encode(value as Member))];
  } catch {
    return []; // skip a corrupt entry
  }
}
