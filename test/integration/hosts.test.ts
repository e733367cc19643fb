// Tests the lifecycle of hosts that join with a token. The tests share one cluster, and each depends on the state left
// by the previous test.
import { readFile, rm } from 'node:fs/promises';
import { join } from 'node:path';
import { listHosts, showJoinToken, showMetrics } from '@quarry/daemon';
import { runQuarry, startSmallSite, until, type NamedNode, type Seeder } from '@quarry/rig';
import { decodeSetting } from '@quarry/tracker';
import { afterAll, beforeAll, expect, test } from 'vitest';
import { version } from '../../packages/daemon/src/version.ts';
import { attemptOn, hasMembers, runOn, statusOf } from './support/daemon-steps.ts';
import {
  addHost,
  findOnDisks,
  hasPinned,
  isConnected,
  powerOff,
  shelve,
  WITH_READ_LIMIT,
} from './support/marked-snapshots.ts';
import { startSmallGlance, type Site } from './support/small-glance.ts';

let site: Site;
let second: Seeder;
let bank1: NamedNode;
let bank2: NamedNode;
let shared: NamedNode;
let unvetted: NamedNode;
/** The snapshot that `bank1` shelved. */
let disk: string;

const run = (...args: string[]) => runOn(site.seeder, ...args);
const attempt = (...args: string[]) => attemptOn(site.seeder, ...args);
const refusal = (why: string) => ({ code: 2, err: expect.stringContaining(why) });
const statusText = async (): Promise<string> => (await attempt('status')).out.replaceAll(/\s+/g, ' ');
const entryOf = async ({ id }: NamedNode) => (await site.seeder.client.call(listHosts)).find(({ peer }) => peer === id);
const holdersOf = (snapshot: string) => findOnDisks(snapshot, [bank1, bank2, shared, unvetted]);
/** Returns the fraction of the Glance read limit that is available to the connected hosts. */
const usableShare = async (): Promise<number> =>
  Number(/^quarry_origin_budget_granting_ratio (.+)$/m.exec(await site.seeder.client.call(showMetrics))?.[1]);
const nodesOf = async (seeder: Seeder) =>
  (await seeder.client.call(listHosts))
    .filter(({ role }) => role === 'node')
    .map(({ peer, name, zone, state, group }) => ({ peer, name, zone, state, group }));

async function start(name: string, flags: readonly string[] = []): Promise<NamedNode> {
  const host = await site.startNode(name, flags);
  await until(() => isConnected(site.seeder, host));
  return host;
}

/**
 * Checks whether the first host has saved the second host's software version. Callers must poll, because the seeder
 * signs the version shortly after a host first connects.
 */
async function hasSavedVersion({ directory }: NamedNode, { id }: NamedNode): Promise<boolean> {
  const saved = JSON.parse(await readFile(join(directory, 'hosts.json'), 'utf8')) as string[];
  const changes = saved.map((text) => decodeSetting(Buffer.from(text, 'base64')).change);
  return changes.some((change) => change.kind === 'host' && change.peer === id && change.version === version);
}

beforeAll(async () => {
  site = await startSmallSite(await startSmallGlance([]), WITH_READ_LIMIT);
  [bank1, bank2, shared] = await Promise.all([
    addHost(site, 'bank-1'),
    addHost(site, 'bank-2'),
    addHost(site, 'shared'),
  ]);
});
afterAll(() => site?.stop());

test('hosts, status and audit show a host that has joined but has never connected', async () => {
  // The seeder prefers a different zone for the second replica.
  const machine = { flags: ['--zone', 'far'] };
  const { out, err } = await site.join('unvetted', machine);
  expect(out + err).toContain('quarry hosts approve unvetted');
  const table = await run('hosts');
  expect(table).toMatch(/host +state +zone +group +version +last contact +stored for others/i);
  expect(table).toMatch(/unvetted +waiting +far +- +- +never/);
  expect(await statusText()).toMatch(/4 hosts are awaiting approval.*: bank-1, bank-2, shared, unvetted/);
  expect(await run('audit')).toMatch(/unvetted .* joined from 127.0.0.1/);
  await expect.poll(usableShare).toBe(1);
  unvetted = await start('unvetted', machine.flags);
});

test('hosts approve lists the affected hosts, requires confirmation, and runs only on a seeder', async () => {
  const { code, err } = await runQuarry(['hosts', 'approve', '--all', '--data', site.seeder.directory]);
  expect(code).not.toBe(0);
  expect(err).toMatch(/This will approve 4 hosts.*unvetted +far +default.*Continue\?.*add --yes/s);
  const onNode = await attemptOn(unvetted, 'hosts', 'approve', '--all', '--yes');
  expect(onNode).toMatchObject(refusal('on a seeder'));
  expect(new Set((await nodesOf(site.seeder)).map(({ state }) => state))).toEqual(new Set(['waiting']));
});

test('a host retains its own snapshot, and only an approved host in its group receives a replica', async () => {
  await run('hosts', 'approve', 'shared', '--yes');
  disk = await shelve(site.glance, bank1);
  await run('hosts', 'approve', 'bank-1', 'bank-2', '--group', 'bank', '--yes');
  await until(() => hasPinned(bank2, disk));
  expect(await holdersOf(disk)).toEqual(['bank-1', 'bank-2']);
  const table = await run('hosts');
  expect(table).toMatch(new RegExp(`bank-1 +approved +default +bank +${RegExp.escape(version)} +now +0 B`));
  expect(table).toMatch(/bank-2 +approved .* 256.0 KiB/);
  expect(await statusText()).toMatch(/1 host is awaiting approval[^:]*: unvetted/);
});

test('prefetch sends a snapshot outside its group only to an approved host that the operator specifies', async () => {
  await run('prefetch', disk, '--all-zones');
  const { code, out } = await attempt('prefetch', disk, '--hosts', 'unvetted');
  expect(code).not.toBe(0);
  expect(out).toContain('is awaiting approval');
  expect(await holdersOf(disk)).toEqual(['bank-1', 'bank-2']);
  expect(await run('audit', '--image', disk)).not.toMatch(/shared|unvetted/);
  await run('prefetch', disk, '--hosts', 'shared');
  expect(await holdersOf(disk)).toEqual(['bank-1', 'bank-2', 'shared']);
});

test("a join token cannot be used to take a connected host's name or to displace a host that is rebooting", async () => {
  const twin = { name: 'twin' };
  expect(await site.join('Bank-2.example', twin)).toMatchObject(refusal('a connected host already has the name'));
  await powerOff(bank2, site.seeder);
  expect(await site.join('bank-2', twin)).toMatchObject({ code: 0 });
  bank2 = await start('bank-2');
  expect(await entryOf(bank2)).toMatchObject({ state: 'approved', group: 'bank' });
  expect(await run('hosts', 'approve', '--all', '--dry-run')).toMatch(/bank-2 .* is still awaiting approval/);
});

test('a reinstalled host can use its name immediately, and approving it revokes the old certificate', async () => {
  const old = bank2;
  await powerOff(old, site.seeder);
  bank2 = { ...(await start('twin')), name: 'bank-2' };
  await run('limits', '--node', 'bank-2');
  expect(await attempt('ban', 'bank-2', '--reason', 'reinstalled', '--cluster')).toMatchObject(refusal('peer ID'));
  expect(await entryOf(old)).toMatchObject({ state: 'approved', lastContactMs: expect.any(Number) });
  await expect.poll(usableShare).toBeCloseTo(5 / 6);
  expect(await holdersOf(disk)).not.toContain('bank-2');

  expect(await run('hosts', 'approve', 'bank-2', '--yes')).toContain('has been revoked');
  expect([await entryOf(old), await entryOf(bank2)]).toMatchObject([{ state: 'removed' }, { group: 'bank' }]);
  await expect.poll(usableShare).toBe(1);
  await until(() => hasPinned(bank2, disk));
});

test('a connected host deletes its private images when it is removed', async () => {
  const own = await shelve(site.glance, shared);
  expect(await holdersOf(own)).toEqual(['shared']);

  expect(await run('hosts', 'remove', 'shared')).toContain('shared: deleted 2 private images');
  expect([await holdersOf(own), await holdersOf(disk)]).toEqual([[], ['bank-1', 'bank-2']]);
  await expect.poll(usableShare).toBe(1);
  expect(await statusText()).not.toContain('shared');
  for (const name of ['shared', 'shared.cloud.example'])
    expect(await run('audit', '--host', name)).toMatch(/joined.*was approved.*for a prefetch.*was removed/s);
});

test('a removed host can rejoin only with a new identity, which requires approval', async () => {
  await shared.kill('SIGTERM');
  expect(await site.join('shared')).toMatchObject(refusal('an operator removed this host'));
  expect(await site.join('shared', { flags: ['--force'] })).toMatchObject({ code: 0 });
  shared = await start('shared');
  expect(await entryOf(shared)).toMatchObject({ state: 'waiting' });
  expect((await statusOf(shared)).control).toMatchObject({ isDraining: false });
  await until(() => hasSavedVersion(bank1, shared));
});

test('join reports each reason for rejection on a host that has already joined', async () => {
  const machine = { name: 'unvetted', flags: ['--zone', 'far'] };
  const { token } = await site.seeder.client.call(showJoinToken, {});
  await run('join', '--revoke');
  await powerOff(unvetted, site.seeder);
  const repeated = await site.join('unvetted', { ...machine, token });
  expect([repeated.code, repeated.out + repeated.err]).toEqual([0, expect.stringContaining('was revoked')]);
  expect(await site.join('renamed', { ...machine, token })).toMatchObject(refusal('keeps the name "unvetted"'));
  expect(await site.join('bank-1', machine)).toMatchObject(refusal('a connected host already has the name'));
  expect(await site.join('renamed', machine)).toMatchObject({ code: 0 });
  await run('ban', 'renamed', '--reason', 'unknown', '--cluster');
  expect(await site.join('renamed', machine)).toMatchObject(refusal('is banned'));
});

test('banning a host releases its share of the read limit, and removing it clears the warning', async () => {
  await expect.poll(usableShare).toBe(1);
  expect(await statusText()).toContain('banned');
  expect(await attempt('hosts', 'remove', 'renamed')).toMatchObject({ code: 4 });
  expect(await statusText()).not.toMatch(/banned|absent|\d \w+ (is|are) offline|renamed|unvetted/);
});

test('two seeders converge on the same host list after each changes it while the other is down', async () => {
  second = await site.addSeeder('second');
  await expect.poll(() => nodesOf(second)).toEqual(await nodesOf(site.seeder));
  await site.seeder.kill('SIGTERM');
  await runOn(second, 'hosts', 'approve', '--all', '--group', 'lab', '--yes');
  await second.kill('SIGTERM');
  await site.seeder.start();
  await run('hosts', 'approve', 'bank-2', '--group', 'clinic', '--yes');
  await second.start();
  for (const seeder of [site.seeder, second])
    await expect
      .poll(async () => (await nodesOf(seeder)).flatMap(({ state, group }) => (state === 'removed' ? [] : group)))
      .toEqual(['bank', 'clinic', 'lab']);
  await expect.poll(() => nodesOf(second)).toEqual(await nodesOf(site.seeder));
  for (const seeder of [site.seeder, second]) await hasMembers(seeder, 5);
  expect(await statusText()).not.toContain('banned');
});

test('audit and the removal of an offline host report the keys that another seeder issued', async () => {
  const keys = async (): Promise<string> => await runOn(second, 'audit', '--image', disk);
  await expect
    .poll(keys)
    .toMatch(/bank-1 .*bank-2 .*to hold a replica of the shelved snapshot.*shared .*for a prefetch/s);
  await powerOff(bank2, second);
  expect(await attemptOn(second, 'hosts', 'remove', 'bank-2')).toMatchObject({
    code: 4,
    out: expect.stringMatching(new RegExp(`Removed bank-2.*${disk}.*bank-2: offline, .*may remain`, 's')),
  });
  await expect.poll(() => entryOf(bank2)).toMatchObject({ state: 'removed' });

  await second.kill('SIGTERM');
  expect((await attempt('audit', '--image', disk)).err).toContain('did not respond');
  expect(await attempt('hosts', 'remove', second.id)).toMatchObject({ code: 4 });
  await expect.poll(usableShare).toBe(1);
});

async function savedOn({ directory }: { readonly directory: string }): Promise<Set<string>> {
  return new Set(JSON.parse(await readFile(join(directory, 'hosts.json'), 'utf8')) as string[]);
}

test("a seeder restored from only the cluster key recovers the host list and an offline host's read limit share", async () => {
  await powerOff(shared, site.seeder);
  const before = await nodesOf(site.seeder);
  await until(async () => (await savedOn(site.seeder)).isSubsetOf(await savedOn(bank1)));
  await site.seeder.kill('SIGTERM');
  await rm(site.seeder.directory, { recursive: true });
  await site.seeder.start();
  await expect.poll(() => nodesOf(site.seeder)).toEqual(before);
  await expect.poll(usableShare).toBeCloseTo(2 / 3);
  const status = await statusText();
  expect(status).toMatch(/1 host is offline[^:]*: shared/);
  expect(status).not.toMatch(/banned|approval/);
  expect(await site.join('bank-2')).toMatchObject(refusal('an operator removed this host'));
});

test('hosts connect to the restored seeder without a warning once its old certificate is revoked', async () => {
  const restored = site.seeder.member();
  expect(await run('hosts', 'approve', restored.id, '--yes')).toContain('has been revoked');
  await until(async () => (await savedOn(site.seeder)).isSubsetOf(await savedOn(bank1)));
  await bank1.kill('SIGTERM');
  // Without its saved members, the host has only the bootstrap address, which names the old seeder.
  await rm(join(bank1.directory, 'members.json'));
  bank1 = await start('bank-1');
  expect(await attemptOn(bank1, 'status')).toMatchObject({
    out: expect.not.stringMatching(/banned|did not try to connect/),
  });
});
