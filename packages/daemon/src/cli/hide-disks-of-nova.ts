import { exists } from '@quarry/runtime';
import { hideDisks } from '../common/hide-disks.ts';
import { novaSectionOf } from '../config/nova-section.ts';
import type { Session } from './feature-cli.ts';
import { createLog } from './log.ts';

/** Implements `--hide-disks` for the node and the seeder. */
export async function hideDisksOfNova(session: Session): Promise<void> {
  const config = session.config();
  const paths = { instancesPath: novaSectionOf(config).instancesPath, dataDirectory: config.node.dataDirectory };
  // Landlock would also hide an image directory such as /mnt if it is mounted later, which only Nova's hosts must accept.
  if (config.origin.kind === 'directory' && !(await exists(paths.instancesPath))) return;
  await hideDisks(paths, createLog(config.log), session);
}
