import { mkdtemp, rm, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { createLifecycle, silentLogger } from '@quarry/runtime';
import { expect, onTestFinished, test } from 'vitest';
import { openMemberFile } from '../../src/cluster/member-file.ts';
import { loadConfig } from '../../src/load-config.ts';
import { memberOf } from '../support/member.ts';

const member = memberOf('12D3KooWS1nvuJymAWF1E2mRysi357MEsyqpikMyp26NC1hxw4AS');

test('the member list survives a restart, and corrupt or foreign file contents are ignored', async () => {
  const directory = await mkdtemp(join(tmpdir(), 'quarry-members-'));
  onTestFinished(() => rm(directory, { recursive: true }));
  const config = loadConfig({ flags: { 'node.dataDirectory': directory } });
  const lifecycle = createLifecycle();
  const open = (until = createLifecycle(), cluster = Uint8Array.of(1)) =>
    openMemberFile({ config, cluster, logger: silentLogger }, until);
  (await open(lifecycle)).saveMembers([member]);
  await lifecycle.close();
  expect((await open()).savedMembers).toEqual([member]);
  expect((await open(undefined, Uint8Array.of(2))).savedMembers).toEqual([]);
  const members = [null, 5, {}, { ...member, addresses: 7 }];
  for (const text of ['', '[{"pe', '\0\0', '{}', JSON.stringify({ cluster: '01', members })]) {
    await writeFile(join(directory, 'members.json'), text);
    expect((await open()).savedMembers, text).toEqual([]);
  }
});
