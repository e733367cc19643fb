import { createHash, createPrivateKey, createPublicKey, sign } from 'node:crypto';
import type { PeerId, Signer } from '@quarry/content';
import { silentLogger } from '@quarry/runtime';
import { describe, expect, test } from 'vitest';
import { createSettingsClient, decodeSetting, encodeSetting, serveSettings } from '../../src/index.ts';
import type { ClusterSetting, SettingChange, SettingsClientDeps } from '../../src/index.ts';
import {
  isSignedByCluster,
  isNewIn,
  MAX_SETTINGS,
  signSetting,
  subjectOf,
} from '../../src/settings/cluster-setting.ts';
import { messagesOf, settingsChannel, settingsOf } from '../../src/settings/settings-messages.ts';
import { createLocalCluster } from '../support/local-cluster.ts';
import type { LocalHost } from '../support/local-cluster.ts';

const budget = (bytesPerSecond: number): SettingChange => ({
  kind: 'budget',
  budget: { bytesPerSecond, reads: Infinity },
});
const ban = (peer: string): SettingChange => ({ kind: 'ban', peer: peer as PeerId, reason: 'broken into ü' });
const hostEntry = (peer: string, text = 'ü'): SettingChange & { readonly kind: 'host' } => ({
  kind: 'host',
  peer: peer as PeerId,
  role: 'node',
  hasClusterKey: false,
  name: `n${text}`,
  zone: `z${text}`,
  address: `a${text}`,
  version: `v${text}`,
});

function signerOf(name: string): Signer {
  const der = Buffer.concat([Buffer.from('302e020100300506032b657004220420', 'hex'), Buffer.alloc(32, name)]);
  const key = createPrivateKey({ key: der, format: 'der', type: 'pkcs8' });
  return {
    publicKey: new Uint8Array(createPublicKey(key).export({ type: 'spki', format: 'der' }).subarray(-32)),
    sign: async (bytes) => new Uint8Array(sign(null, bytes, key)),
  };
}

/** The cluster key, held by the seeders S and T. */
const clusterKey = signerOf('cluster');
const issuerOf = (name: string, authority = clusterKey) => ({ publicKey: signerOf(name).publicKey, authority });
const signed = (change: SettingChange, atMs: number): Promise<ClusterSetting> =>
  signSetting(change, atMs, issuerOf('S'));
const unlimited = { bytesPerSecond: Infinity, reads: Infinity };

function createWorld() {
  const cluster = createLocalCluster();
  const { clock } = cluster;
  /** The number of signatures verified by each host. */
  const checks = new Map<string, number>();
  /** The changes that hosts have sent to a malicious tracker. */
  const uploads: SettingChange[] = [];
  const create = (name: string) => {
    const isSeeder = name === 'S' || name === 'T';
    const host = cluster.add(name, { role: isSeeder ? 'seeder' : 'node' });
    const countedKey = (): Uint8Array => {
      checks.set(name, (checks.get(name) ?? 0) + 1);
      return clusterKey.publicKey;
    };
    const counted = <Deps extends object>(deps: Deps) =>
      Object.defineProperty(deps, 'cluster', { get: countedKey }) as Deps & { readonly cluster: Uint8Array };
    return { host, counted, issuer: isSeeder ? issuerOf(name) : undefined };
  };
  return {
    clock,
    checks,
    uploads,
    add: (name: string, chosen: Partial<SettingsClientDeps> = {}) => {
      const { host, counted, issuer } = create(name);
      const followed: SettingChange[] = [];
      /** The limits that seeders signed as their own. These are not included in `followed`. */
      const limits: number[] = [];
      const onSetting = async (setting: ClusterSetting): Promise<void> => {
        const { change } = setting;
        if (change.kind === 'seederBudget') return void limits.push(change.budget.bytesPerSecond);
        await chosen.onSetting?.(setting);
        followed.push(change);
      };
      serveSettings(host.tracker, counted({}));
      const onPurges = async (purges: readonly ClusterSetting[]): Promise<void> => {
        await chosen.onPurges?.(purges);
        followed.push(...purges.map(({ change }) => change));
      };
      const defaults = { issuer, ownLimit: () => unlimited, clock, logger: silentLogger, saved: [] };
      const deps = { ...defaults, ...chosen, onSetting, onPurges };
      const settings = createSettingsClient(host.client, counted(deps));
      host.start();
      const issue = async (change: SettingChange, withinMs = 3000) => {
        const report = settings.issue(change);
        report.catch(() => {});
        await clock.advance(withinMs);
        return await Promise.race([report, Promise.reject(new Error('timed out waiting for the report'))]);
      };
      return { ...host, followed, limits, issue, signLimit: () => settings.signLimit() };
    },
    /**
     * Adds a malicious host that can send arbitrary messages. If it becomes the tracker, it calls `onJoin` to send
     * settings to each joining host.
     */
    addHostile: (name: string, onJoin?: (send: (settings: readonly Uint8Array[]) => void) => void) => {
      const host: LocalHost = create(name).host;
      host.tracker.serve(settingsChannel, (context) => ({
        join: ({ peer }) => onJoin?.((settings) => context.send(peer, { kind: 'issued', settings })),
        update: (_, update) => void uploads.push(...settingsOf(update).map(({ change }) => change)),
      }));
      const send = host.client.open(settingsChannel, { onNotice() {} });
      host.start();
      return send;
    },
  };
}

async function start() {
  const world = createWorld();
  const [seeder, a, b] = [world.add('S'), world.add('a'), world.add('b')];
  await world.clock.advance(5000);
  return { ...world, seeder, a, b };
}

test('a new host applies all earlier purges at once', async () => {
  const { seeder, add, clock } = await start();
  for (let target = 0; target < 20; target += 1) await seeder.issue({ kind: 'purge', target: `${target}` }, 500);
  const batches: number[] = [];
  add('c', { onPurges: async ({ length }) => void batches.push(length) });
  await clock.advance(5000);
  expect(batches).toEqual([20]);
});

describe('the signed encoding of a setting', () => {
  const changes: readonly SettingChange[] = [
    budget(3e6),
    { kind: 'configuredBudget' },
    ban('x'),
    { kind: 'unban', peer: 'x' as PeerId },
    { kind: 'seederBudget', budget: { bytesPerSecond: 5, reads: 2 } },
  ];

  test('keeps the encoding of settings stable, because hosts persist it', async () => {
    const encoded = await Promise.all(changes.map(async (change) => encodeSetting(await signed(change, 1.75e12))));
    expect(createHash('sha256').update(Buffer.concat(encoded)).digest('hex')).toBe(
      'c41c8a71a0746414498f64638f20df267b3eea1d92ff1aea20db5c6eaeae99bd',
    );
    expect(encoded.map((bytes) => decodeSetting(bytes).change)).toEqual(changes);
  });

  test('rejects a setting in which any byte was modified', async () => {
    const bytes = encodeSetting(await signed(ban('x'), 1.75e12));
    const isAccepted = (candidate: Uint8Array): boolean => {
      try {
        return isSignedByCluster(decodeSetting(candidate), clusterKey.publicKey);
      } catch {
        return false;
      }
    };
    expect(isAccepted(bytes)).toBe(true);
    expect([...bytes.keys()].filter((at) => isAccepted(bytes.map((byte, i) => (i === at ? byte ^ 1 : byte))))).toEqual(
      [],
    );
  });

  test('refuses to sign a ban reason that other hosts would reject', async () => {
    for (const reason of ['two\nlines', 'x'.repeat(256)])
      await expect(signed({ kind: 'ban', peer: 'x' as PeerId, reason }, 1)).rejects.toThrow(
        /one line|too long for a one-byte length/,
      );
  });

  test('breaks timestamp ties between settings, and accepts only known subjects when the table is full', async () => {
    const [one, other] = [await signed(budget(1), 5), await signed(budget(2), 5)];
    const table = (setting: ClusterSetting) => new Map([[subjectOf(setting), setting]]);
    expect(isNewIn(table(one), other)).not.toBe(isNewIn(table(other), one));
    const full = table(one);
    while (full.size < MAX_SETTINGS) full.set(String(full.size), one);
    expect([isNewIn(full, await signed(budget(2), 6)), isNewIn(full, await signed(ban('x'), 6))]).toEqual([
      true,
      false,
    ]);
  });
});

describe('distribution of settings', () => {
  test("applies a seeder's setting on all members immediately, and reports which of them confirmed it", async () => {
    const { add, clock, seeder, a, b } = await start();
    const second = add('T');
    await clock.advance(5000);
    expect(await seeder.issue(budget(3e6), 500)).toMatchObject({ confirmed: ['a', 'b', 'T'], unconfirmed: [] });
    const { confirmed, unconfirmed } = await second.issue(ban('a'), 500);
    expect([confirmed.toSorted(), unconfirmed]).toEqual([['S', 'b'], []]);
    for (const { followed } of [seeder, second, a, b]) expect(followed).toEqual([budget(3e6), ban('a')]);
  });

  test('refuses to issue a setting on a node', async () => {
    const { a } = await start();
    await expect(a.issue(budget(1))).rejects.toThrow('only a seeder');
  });

  test('delivers a setting to a host that joins later, even through a tracker that lost it in a restart', async () => {
    const { add, clock, seeder, a } = await start();
    for (const change of [ban('x'), ban('y'), { kind: 'unban', peer: 'x' }] as SettingChange[])
      await seeder.issue(change);
    seeder.kill();
    const [restarted, late] = [add('S'), add('c')];
    await clock.advance(10_000);
    for (const { followed } of [restarted, late]) expect(followed.map(({ kind }) => kind)).toEqual(['unban', 'ban']);
    expect(a.followed).toHaveLength(3);
  });

  test('delivers more than a thousand bans to a new host', async () => {
    const { add, clock } = createWorld();
    const saved = await Promise.all(Array.from({ length: 1100 }, (_, at) => signed(ban(`x${at}`), 1)));
    add('S', { saved });
    await clock.advance(5000);
    const a = add('a');
    await clock.advance(5000);
    expect(a.followed.length).toBe(1100);
  });

  test('forwards a saved setting without reapplying it, and supersedes it despite its future timestamp', async () => {
    const { add, clock } = createWorld();
    const [seeder, node] = [add('S', { saved: [await signed(budget(8e6), 9e15)] }), add('a')];
    await clock.advance(5000);
    expect((await seeder.issue(budget(3e6))).setting.issuedAtMs).toBe(9e15 + 1);
    expect([seeder.followed, node.followed]).toEqual([[budget(3e6)], [budget(8e6), budget(3e6)]]);
  });

  test('does not confirm a setting that the host cannot save, and applies it after reconnecting', async () => {
    const { add, clock, seeder } = await start();
    const saved: SettingChange[] = [];
    let isFull = true;
    const full = add('c', {
      async onSetting({ change }) {
        if (isFull) throw new Error('the disk is full');
        saved.push(change);
      },
    });
    await clock.advance(5000);
    expect((await seeder.issue(budget(3e6))).unconfirmed).toEqual(['c']);
    isFull = false;
    full.network.hangUp(seeder.peer);
    await clock.advance(10_000);
    expect(saved).toEqual([budget(3e6)]);
  });

  test('does not distribute a setting that its issuer cannot save', async () => {
    const { add, clock, a } = await start();
    const full = add('T', { onSetting: () => Promise.reject(new Error('the disk is full')) });
    await clock.advance(5000);
    await expect(full.issue(budget(1))).rejects.toThrow('the disk is full');
    expect(a.followed).toEqual([]);
  });
});

describe('the host list', () => {
  const peer = 'x' as PeerId;
  const approval: SettingChange = { kind: 'approval', peer, name: 'compute-1', group: 'bank' };
  const removal: SettingChange = { kind: 'removal', peer, name: 'compute-1', reason: 'sold' };
  const signEntries = (length: number) =>
    Promise.all(Array.from({ length }, (_, at) => signed(hostEntry(`x${at}`), 1)));

  test('keeps the signed encoding of host list entries stable', async () => {
    const seeder: SettingChange = { ...hostEntry('y'), role: 'seeder', hasClusterKey: true, zone: '' };
    const changes = [hostEntry(peer), seeder, { ...hostEntry('z'), hasClusterKey: true }, approval, removal];
    const encoded = await Promise.all(changes.map(async (change) => encodeSetting(await signed(change, 1.75e12))));
    expect(encoded.map((bytes) => decodeSetting(bytes).change)).toEqual(changes);
    expect(createHash('sha256').update(Buffer.concat(encoded)).digest('hex')).toBe(
      '996a54560c599d1fd32f51eb49aba6862fab304f1344c51b76918daf5d1915aa',
    );
  });

  test("stores a host's entry, approval, removal and ban under separate subjects", () => {
    const subjects = [hostEntry(peer), approval, removal, ban(peer)].map((change) => subjectOf({ change }));
    expect(new Set(subjects).size).toBe(4);
  });

  test('fits the largest possible host list change into a message', async () => {
    const entry = hostEntry('x'.repeat(52), 'x'.repeat(63));
    for (const change of [entry, { ...removal, peer: entry.peer, name: entry.name, reason: 'x'.repeat(255) }]) {
      const bytes = settingsChannel.update.encode({
        kind: 'known',
        settings: [encodeSetting(await signed(change, 9e15))],
      });
      expect(settingsOf(settingsChannel.update.decode(bytes))).toMatchObject([{ change }]);
    }
    await expect(signed(hostEntry(peer, 'x'.repeat(64)), 1)).rejects.toThrow('one line');
  });

  test.for([0, 1023, 1024])(
    'uploads only the settings that the tracker is missing, with %i entries already shared',
    async (count) => {
      const { add, addHostile, uploads, clock } = createWorld();
      const entries = await signEntries(count);
      const table = [...entries, await signed({ ...approval, group: 'earlier' }, 1)].map(encodeSetting);
      addHostile('S', (send) => messagesOf(table).forEach(({ settings }) => send(settings)));
      add('a', { saved: [...entries, await signed(approval, 2), await signed(removal, 2)] });
      await clock.advance(5000);
      expect(uploads).toEqual([approval, removal]);
    },
  );

  test('distributes the host list to a large cluster without disconnecting the node that uploads it', async () => {
    const { add, addHostile, clock } = createWorld();
    const seeder = add('S');
    const listener = add('a');
    for (let at = 0; at < 100; at += 1) addHostile(`h${at}`.replaceAll('0', 'o'));
    await clock.advance(5000);
    const saved = Array.from({ length: 1100 }, (_, at) => signed(hostEntry(`x${at}`, 'x'.repeat(63)), 1));
    const node = add('b', { saved: await Promise.all(saved) });
    await clock.advance(5000);
    expect([seeder.followed.length, listener.followed.length]).toEqual([1100, 1100]);
    expect(node.client.current()?.peer).toBe('S');
  });
});

describe('the origin limit of the seeder acting as the tracker', () => {
  const ownLimitOf = (bytesPerSecond: () => number) => ({
    ownLimit: () => ({ bytesPerSecond: bytesPerSecond(), reads: 1 }),
  });

  test('signs the limit once per change, and delivers it to a host that was offline, even without a seeder', async () => {
    const { add, clock } = createWorld();
    let rate = 1000.5;
    const [seeder, a, offline] = [
      add(
        'S',
        ownLimitOf(() => rate),
      ),
      add('a'),
      add('b'),
    ];
    await clock.advance(5000);
    offline.kill();
    rate = 2000;
    for (let i = 0; i < 3; i += 1) seeder.signLimit();
    await clock.advance(1000);
    seeder.kill();
    const returned = add('b');
    await clock.advance(15_000);
    expect([a.limits, returned.limits]).toEqual([[1000, 2000], [2000]]);
  });

  test.for([0, 5000])("keeps another seeder's limit if the tracker has none and starts %i ms later", async (ms) => {
    const { add, clock } = createWorld();
    let limit = { bytesPerSecond: 5, reads: Infinity };
    const [limited, a] = [add('T', { ownLimit: () => limit }), add('a')];
    await clock.advance(ms);
    const added = add('S');
    await clock.advance(10_000);
    expect([a.client.current()?.peer, added.limits.at(-1), a.limits.at(-1)]).toEqual(['S', 5, 5]);
    expect(a.limits.slice(a.limits.indexOf(5))).toEqual([5]);
    limit = unlimited;
    limited.signLimit();
    await clock.advance(1000);
    expect(a.limits.at(-1)).toBe(Infinity);
  });

  test("lets an operator's budget lift the limit of a seeder that no longer exists", async () => {
    const { add, clock } = createWorld();
    const seeder = add('S', {
      saved: [await signSetting({ kind: 'seederBudget', budget: { bytesPerSecond: 7, reads: 1 } }, 1, issuerOf('T'))],
    });
    await clock.advance(5000);
    expect(seeder.limits).toEqual([]);
    await seeder.issue(budget(Infinity));
    seeder.signLimit();
    await clock.advance(1000);
    expect(seeder.limits).toEqual([Infinity]);
  });

  test("overrides another seeder's limit, even if that seeder's clock was ahead", async () => {
    const { add, clock } = createWorld();
    const ahead = await signed({ kind: 'seederBudget', budget: { bytesPerSecond: 7, reads: 1 } }, 9e15);
    const hosts = [
      add(
        'S',
        ownLimitOf(() => 5),
      ),
      add('T', { ...ownLimitOf(() => 7), saved: [ahead] }),
      add('a'),
    ];
    await clock.advance(10_000);
    expect(hosts.map(({ limits }) => limits.at(-1))).toEqual([5, 5, 5]);
    expect(hosts.flatMap(({ limits }) => limits).length).toBeLessThan(12);
  });
});

describe('malicious hosts and trackers', () => {
  const forgeries = async (): Promise<Uint8Array[]> => {
    const genuine = await signSetting(budget(3e6), 9e12, issuerOf('T'));
    return Array.from({ length: 100 }, (_, i) => encodeSetting({ ...genuine, change: budget(i + 1) }));
  };

  test('prevents a host from forging or rolling back a setting, and verifies only one forgery per session', async () => {
    const { addHostile, checks, clock, seeder, a } = await start();
    const send = addHostile('h');
    await clock.advance(5000);
    await seeder.issue(budget(3e6));
    checks.clear();
    send({ kind: 'issued', settings: [encodeSetting(await signed(budget(8e6), 1)), Uint8Array.of(3, 0)] });
    const settings = await forgeries();
    for (let i = 0; i < 5; i += 1) send({ kind: 'issued', settings });
    await clock.advance(500);
    expect([a.followed, seeder.followed, [...checks]]).toEqual([[budget(3e6)], [budget(3e6)], [['S', 1]]]);
  });

  test('prevents a host from confirming a setting on behalf of another host', async () => {
    const { add, addHostile, clock, seeder } = await start();
    const send = addHostile('h');
    add('c', {
      async onSetting(setting) {
        send({ kind: 'confirmed', settings: [encodeSetting(setting)], peer: 'c' as PeerId });
        throw new Error('the disk is full');
      },
    });
    await clock.advance(5000);
    expect((await seeder.issue(budget(1))).unconfirmed).toEqual(['c']);
  });

  test('prevents a tracker from forging or rolling back a setting, and verifies only one forgery', async () => {
    const { add, addHostile, checks, clock } = createWorld();
    const [old, own, forged] = [
      await signed(budget(8), 1),
      await signSetting(ban('x'), 5, issuerOf('h', signerOf('h'))),
      await forgeries(),
    ];
    addHostile('S', (send) => [[old, own].map(encodeSetting), forged, forged].forEach((part) => send(part)));
    const node = add('a', { saved: [await signed(budget(3), 2)] });
    await clock.advance(5000);
    expect([node.followed, checks.get('a')]).toEqual([[], 1]);
  });

  test('prevents a tracker from making a host repeatedly try to save the same setting', async () => {
    const { add, addHostile, clock } = createWorld();
    const settings = Array<Uint8Array>(100).fill(encodeSetting(await signed(budget(8), 1)));
    addHostile('S', (send) => send(settings));
    let attempts = 0;
    add('a', { onSetting: () => Promise.reject(new Error(`attempt ${(attempts += 1)}`)) });
    await clock.advance(5000);
    expect(attempts).toBe(1);
  });
});
