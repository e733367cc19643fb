/** Builds daemons from the sources. The npm package replaces this module (see `tools/npm/prepare.ts`). */
import { symlink } from 'node:fs/promises';
import { dirname, join } from 'node:path';
import { errorCode, type Abortable } from '@quarry/runtime';
import { nodeCommand, runToEnd } from '../system/processes.ts';

const root = join(import.meta.dirname, '../../../..');
const maliciousDirectory = 'packages/rig/src/quarry/malicious';

/** The Quarry modules that are replaced in a malicious daemon, as `original=replacement` pairs. */
export const maliciousModules: readonly string[] = [
  `packages/transfer/src/thread/read-block.ts=${maliciousDirectory}/read-block.ts`,
  `packages/transfer/src/thread/send-response.ts=${maliciousDirectory}/send-response.ts`,
  `packages/tracker/src/segments/segment-sets.ts=${maliciousDirectory}/segment-sets.ts`,
];

/**
 * Bundles the daemon into `directory`, like `npm run bundle`, and returns the file to run. A malicious daemon starts
 * misbehaving when it receives SIGUSR2, in the way that the QUARRY_MISBEHAVIOR environment variable selects.
 * @throws PartError
 */
export async function makeDaemonBundle(
  directory: string,
  { isMalicious = false, signal }: Abortable & { readonly isMalicious?: boolean },
): Promise<string> {
  await runToEnd(nodeCommand(join(root, 'tools/bundle.ts'), directory, ...(isMalicious ? maliciousModules : [])), {
    signal,
  });
  // The bundle resolves native modules from this directory.
  await symlink(join(root, 'node_modules'), join(dirname(directory), 'node_modules')).catch((error: unknown) => {
    if (errorCode(error) !== 'EEXIST') throw error;
  });
  return join(directory, 'quarry.mjs');
}
