// Tests changes to running daemons (the local host, a remote host and the whole cluster), through both the Unix socket
// and the console.
import { mkdir, readFile, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { createCluster, until, type Cluster, type Member, type Outcome } from '@quarry/rig';
import { createSeededRandom } from '@quarry/runtime';
import { afterAll, beforeAll, describe, expect, test, vi } from 'vitest';
import type { AuditEntry } from '@quarry/summaries';
import { diskBytes } from './support/disk-bytes.ts';
import { fetchImage } from '../../packages/daemon/src/features/fetch/fetch-image.ts';
import { listBans, showStatus } from '../../packages/daemon/src/control/control-api.ts';

const IMAGE_BYTES = 6e6;

describe('operator commands', () => {
  let cluster: Cluster;
  let seeder: Member;
  let one: Member;
  let two: Member;
  const at = (...path: string[]): string => join(cluster.root, ...path);
  const quarry = async (member: Member, ...args: string[]): Promise<Outcome> => {
    const [command = '', ...rest] = args;
    return await cluster.run(command, ...rest, '--json', '--data', member.directory);
  };
  const done = async (member: Member, ...args: string[]): Promise<Record<string, unknown>> => {
    const outcome = await quarry(member, ...args);
    expect(outcome, args.join(' ')).toMatchObject({ code: 0 });
    return JSON.parse(outcome.out) as Record<string, unknown>;
  };
  const started = (name: string): Promise<Member> =>
    cluster.startNode(
      name,
      ['--bootstrap', seeder.address, '--zone', name],
      name === 'two' ? { hasOwnProcess: true } : {},
    );
  const fetched = async (node: Member, image: string): Promise<void> => {
    const destination = at(`${image}.${node.id}`);
    await fetchImage(node.client, { image, destination });
    expect(Buffer.compare(await readFile(destination), await readFile(at('store', image)))).toBe(0);
  };
  const connected = (member: Member, peers: number): Promise<unknown> =>
    vi.waitFor(async () => expect((await member.client.call(showStatus)).swarm.members).toHaveLength(peers), {
      timeout: 60_000,
      interval: 50,
    });

  beforeAll(async () => {
    cluster = await createCluster({ daemons: 'in-process' });
    await mkdir(at('store'));
    const random = createSeededRandom(5);
    for (const name of ['base', 'late']) await writeFile(at('store', name), diskBytes(random, IMAGE_BYTES));
    seeder = await cluster.startSeeder([at('store')]);
    one = await started('one');
    two = await started('two');
    for (const member of [seeder, one, two]) await connected(member, 2);
    // The seeder logs joins asynchronously. Wait for both, because some tests check the last audit entry.
    const audit = async () => JSON.parse((await quarry(seeder, 'audit')).out) as AuditEntry[];
    await until(async () => (await audit()).filter(({ action }) => action === 'join').length === 2);
  });
  afterAll(() => cluster.stop());

  test('sets a cluster-wide limit from the seeder, which a killed node still applies after its restart', async () => {
    const set = await done(seeder, 'limits', '--origin-rate', '50MB/s', '--cluster');
    expect(set).toMatchObject({ originBytesPerSecond: 50e6, cluster: { unconfirmed: [] } });
    expect((set.cluster as { confirmed: string[] }).confirmed.toSorted()).toEqual([one.id, two.id].toSorted());
    for (const node of [one, two]) expect((await node.client.call(showStatus)).limits.originBytesPerSecond).toBe(50e6);
    await two.kill();
    two = await started('two');
    const status = await two.client.call(showStatus);
    expect(status.limits.originBytesPerSecond).toBe(50e6);
    expect(status.control.clusterBudget).toEqual({ bytesPerSecond: 50e6, reads: null });
    await connected(seeder, 2);
    await done(seeder, 'limits', '--cluster', '--reset');
    expect((await two.client.call(showStatus)).limits.originBytesPerSecond).toBe(null);
  });

  test('accepts remote commands from a seeder, and rejects them from a node', async () => {
    const set = await done(seeder, 'limits', '--upload-rate', '7MB/s', '--node', one.id);
    expect(set.uploadBytesPerSecond).toBe(7e6);
    expect((await one.client.call(showStatus)).limits.uploadBytesPerSecond).toBe(7e6);
    expect((await seeder.client.call(showStatus)).limits.uploadBytesPerSecond).toBe(null);
    await done(seeder, 'limits', '--upload-rate', 'unlimited', '--node', one.id);
    for (const args of [
      ['limits', '--upload-rate', '1MB/s'],
      ['pause'],
      ['drain', '--no-wait'],
      ['ban', two.id, '--reason', 'x'],
    ]) {
      const refused = await quarry(one, ...args, '--node', seeder.id);
      expect(refused.code, refused.out).toBe(4);
      expect(refused.err).toContain('only from seeders');
    }
    const refused = JSON.parse((await quarry(seeder, 'audit')).out) as AuditEntry[];
    const who = { via: 'swarm', peer: one.id };
    expect(refused.at(-1)).toMatchObject({
      action: 'ban',
      phase: 'failed',
      who,
      error: { code: 'CONTROL_UNAUTHORIZED' },
    });
    const { limits, control } = await seeder.client.call(showStatus);
    expect([limits.uploadBytesPerSecond, control.isPaused, control.isDraining]).toEqual([null, false, false]);
    const cluster = await quarry(one, 'limits', '--origin-rate', '1MB/s', '--cluster');
    expect(cluster).toMatchObject({ code: 2, err: expect.stringContaining('seeder') });
    expect((await seeder.client.call(showStatus)).limits.originBytesPerSecond).toBe(null);
  });

  test('keeps serving its images while the seeder is paused', async () => {
    expect(await done(seeder, 'pause')).toMatchObject({ isPaused: true });
    await fetched(one, 'late');
    expect((await seeder.client.call(showStatus)).control.isPaused).toBe(true);
    expect(await done(seeder, 'resume')).toMatchObject({ isPaused: false });
  });

  test('disconnects a member that is banned cluster-wide, and readmits it when the ban is removed', async () => {
    const banned = await done(seeder, 'ban', two.id, '--reason', 'corrupt disk', '--cluster');
    expect((banned.cluster as { confirmed: string[] }).confirmed).toContain(one.id);
    await connected(one, 1);
    await connected(seeder, 1);
    const bans = await one.client.call(listBans);
    expect(bans).toMatchObject([{ peer: two.id, reason: 'corrupt disk' }]);
    await done(seeder, 'ban', '--remove', two.id, '--cluster');
    expect(await one.client.call(listBans)).toEqual([]);
    await connected(two, 2);
  });

  test('rejects a cluster-wide ban that is issued on a node', async () => {
    const refused = await quarry(one, 'ban', two.id, '--reason', 'compromised', '--cluster');
    expect(refused).toMatchObject({ code: 2, err: expect.stringContaining('can only be used on a seeder') });
    expect(await one.client.call(listBans)).toEqual([]);
  });

  test("drains a node: rejects new fetches, and finishes once the seeder stores all of the node's data", async () => {
    expect(await done(seeder, 'drain', '--dry-run', '--node', one.id)).toMatchObject({ images: [], bytes: 0 });
    expect((await one.client.call(showStatus)).control.isDraining).toBe(false);
    expect(await done(seeder, 'drain', '--node', one.id)).toMatchObject({ isWaiting: false, onlyInGlance: [] });
    const refused = await quarry(one, 'fetch', 'base', at('refused'));
    expect(refused.code).toBe(4);
    expect(refused.err).toContain('DAEMON_DRAINING');
    expect(await done(seeder, 'undrain', '--node', one.id)).toMatchObject({ isDraining: false });
    await fetched(one, 'base');
  });

  test('applies a remote change from the console, and records it in the audit logs of both hosts', async () => {
    const signIn = async (name: string, role: string) => {
      const { address } = await done(seeder, 'console', '--name', name, '--role', role);
      const [url = '', token = ''] = String(address).split('#token=');
      const headers = { authorization: `Bearer ${token}` };
      const post = (path: string, body: object) =>
        fetch(`${url}v1/${path}`, { method: 'POST', headers, body: JSON.stringify(body) });
      return { token, post };
    };
    const lastChange = async (member: Member) =>
      (JSON.parse((await quarry(member, 'audit', '--since', '1h')).out) as AuditEntry[]).at(-1);

    const alice = await signIn('alice', 'control');
    await (await alice.post('limits', { uploadBytesPerSecond: 9e6, node: two.id })).text();
    expect((await two.client.call(showStatus)).limits.uploadBytesPerSecond).toBe(9e6);
    const who = { via: 'console', name: 'alice' };
    expect(await lastChange(seeder)).toMatchObject({ action: 'limits', phase: 'done', who, what: { node: two.id } });
    expect(await lastChange(two)).toMatchObject({
      action: 'limits',
      phase: 'done',
      who: { via: 'swarm', peer: seeder.id, for: 'alice in the console' },
      before: { uploadBytesPerSecond: null },
      after: { uploadBytesPerSecond: 9e6 },
    });
    expect(await readFile(at('seeder', 'audit.jsonl'), 'utf8')).not.toContain(alice.token);
    expect((await alice.post('console', { name: 'eve', role: 'control' })).status).toBe(404);

    const lena = await signIn('lena', 'read');
    expect(await (await lena.post('pause', {})).text()).toContain('CONTROL_ROLE_FORBIDDEN');
    expect(await lastChange(seeder)).toMatchObject({ action: 'pause', phase: 'failed', who: { name: 'lena' } });
  });
});
