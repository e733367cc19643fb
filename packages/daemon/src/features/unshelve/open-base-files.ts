import { stat } from 'node:fs/promises';
import { basename, resolve } from 'node:path';
import process from 'node:process';
import { createBaseDirectory } from '@quarry/files/protocol';
import type { PreparedDisks } from '@quarry/gateway';
import { unlessCutOff } from '../../cluster/unless-cut-off.ts';
import { createBasePreparer } from './base-preparer.ts';
import { checkBaseFiles } from './check-base-files.ts';
import type { UnshelveNode } from './index.ts';
import { ownDirectoryIn } from './placer/instance-files.ts';
import type { BasePlacer } from './placer/placer.ts';
import { planMsFor } from './run-preparation.ts';
import { downloadBaseFile } from './whole-base-file.ts';

/** Returns undefined if base files are off. The links of earlier lazy files are replaced in any case. */
export async function openBaseFiles(node: UnshelveNode, placer: BasePlacer): Promise<PreparedDisks | undefined> {
  const { baseFiles, instancesPath, readTimeoutMs } = node.settings;
  const baseDirectory = resolve(instancesPath, '_base');
  node.lazyFiles.onComplete(ownDirectoryIn(baseDirectory), {
    async replaceLink({ label: image, name: lazyName, path }, options) {
      const rawBytes = (await stat(path)).size;
      const isReplaced = await placer.replaceLink({ image, lazyName, name: basename(path), rawBytes }, options);
      if (isReplaced) node.logger.info('replaced the link to a lazy file with the complete base file', { image });
      return isReplaced;
    },
    findInstances: ({ label }, options) => placer.findInstances(label, options),
  });
  if (baseFiles === 'off') return undefined;

  // This succeeds if the daemon has Nova's user. Otherwise its unit has done it, or the doctor reports it.
  await createBaseDirectory(baseDirectory, process.getuid?.() ?? -1).catch(() => {});
  // The first instance need not wait until systemd has started the placer.
  node.onStart(() => void placer.baseStatus().catch(() => {}));
  const settings = { isLazy: baseFiles === 'lazy', readTimeoutMs, baseDirectory };
  const hasSeeder = node.role === 'seeder' || node.config.trust.publishers.length > 0;
  node.addCheck('base files', (options) => checkBaseFiles(placer, { ...settings, hasSeeder }, options));
  const planMs = planMsFor(node.config.gateway);
  const deps = { ...node, ...unlessCutOff(node.swarm), placer, planMs };
  return createBasePreparer({ ...deps, downloadBaseFile: (...args) => downloadBaseFile(node, ...args) }, settings);
}
