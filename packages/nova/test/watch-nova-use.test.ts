import { link, rm, stat, symlink, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { setTimeout } from 'node:timers/promises';
import { afterEach, beforeEach, expect, test } from 'vitest';
import { watchNovaUse, type NovaUse } from '../src/doctor/watch-nova-use.ts';
import { lockPathOf } from '../src/writer/nova-locks.ts';
import { createNovaHost, baseImage, snapshot, type NovaHost } from './support/nova-host.ts';

/** File timestamps advance only once per kernel tick, which is at most 10 ms. */
const FILE_TIME_STEP_MS = 20;

let host: NovaHost;
let nowMs: number;
beforeEach(async () => {
  host = await createNovaHost();
  nowMs = (await stat(host.nova.instancesPath)).birthtimeMs - 1000;
});
afterEach(() => host.remove());

const watch = (): NovaUse => watchNovaUse({ wallMs: () => nowMs }, host.nova.instancesPath);
const messagesOf = async (use: NovaUse): Promise<string[]> => (await use.check()).map(({ message }) => message);

test('warns about a base file that bypassed the gateway, until Nova uses the gateway again', async () => {
  const use = watch();
  await host.spawn();
  use.noteDownload(snapshot);
  await writeFile(host.base(snapshot), 'from the gateway');
  expect(await messagesOf(use)).toEqual([]);
  await writeFile(host.base(baseImage), 'from Glance');
  expect(await messagesOf(use)).toEqual([expect.stringMatching(/bypassing the gateway.* 1 image /)]);
  nowMs = Date.now() + 1000;
  use.noteDownload(snapshot);
  expect(await messagesOf(use)).toEqual([]);
});

test('does not warn about files that Quarry created or downloads that an earlier daemon may have served', async () => {
  const use = watch();
  await host.spawn();
  await symlink('quarry/lazy/a', host.base(snapshot));
  await writeFile(host.base(baseImage), 'a whole base file');
  const inCache = join(host.nova.baseDirectory, 'in-cache');
  await link(host.base(baseImage), inCache);
  expect(await messagesOf(use)).toEqual([]);
  await rm(inCache);
  nowMs = (await stat(join(host.disk, '..'))).birthtimeMs;
  expect(await messagesOf(watch())).toEqual([]);
});

test('does not warn about a download that began before a restart and was converted after it', async () => {
  await host.lock(baseImage);
  nowMs = (await stat(lockPathOf(host.nova, host.base(baseImage)))).birthtimeMs;
  const use = watch();
  await setTimeout(FILE_TIME_STEP_MS);
  await host.spawn();
  await writeFile(host.base(baseImage), 'through the standby');
  expect(await messagesOf(use)).toEqual([]);
  await host.lock(snapshot);
  await writeFile(host.base(snapshot), 'from Glance');
  expect(await messagesOf(use)).toEqual([expect.stringMatching(/bypassing the gateway.* 1 image /)]);
});

test('does not warn about a download that the standby served while this daemon was running', async () => {
  const use = watch();
  await host.spawn();
  await host.lock(baseImage);
  nowMs = Date.now() + 1;
  use.noteStandby();
  await writeFile(host.base(baseImage), 'through the standby');
  expect(await messagesOf(use)).toEqual([]);
});

test('warns that a missing instances directory disables the stale disk guard, once Nova requests a snapshot', async () => {
  const use = watch();
  await rm(host.nova.baseDirectory, { recursive: true });
  expect(await messagesOf(use)).toEqual([]);
  await host.remove();
  expect(await messagesOf(use)).toEqual([]);
  use.noteSnapshot();
  expect(await messagesOf(use)).toEqual([expect.stringMatching(/guard .* is off.*ENOENT/)]);
});
