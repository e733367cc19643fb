import { symlink, writeFile } from 'node:fs/promises';
import { expect, onTestFinished, test } from 'vitest';
import { baseImage, createNovaHost, instance } from '../../../../nova/test/support/nova-host.ts';
import { encodeDisk } from '../../../../qcow2/src/index.ts';
import type { Session } from '../../../src/cli/feature-cli.ts';
import { refuseDependents } from '../../../src/features/removal/commands.ts';
import { loadConfig } from '../../../src/load-config.ts';

test('names an instance whose base file is incomplete, even while no lazy files are mounted', async () => {
  const host = await createNovaHost();
  onTestFinished(() => host.remove());
  const backingFile = host.base(baseImage);
  await symlink(`quarry/lazy/${'a'.repeat(64)}`, backingFile);
  await host.spawn();
  await writeFile(host.disk, encodeDisk({ virtualBytes: 2 ** 20, backingFile, data: new Uint32Array() }).head);
  const file = `${host.nova.instancesPath}/quarry.toml`;
  await writeFile(file, `[nova]\ninstancesPath = "${host.nova.instancesPath}"\n`);
  const session = { config: () => loadConfig({ file }) } as Session;
  await expect(refuseDependents(session, { isOnlyFiles: true })).rejects.toMatchObject({
    code: 'CLI_IN_USE',
    details: { lines: expect.arrayContaining([expect.stringContaining(`instance ${instance}: its base file`)]) },
  });
});
