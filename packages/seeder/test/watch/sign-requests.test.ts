// Tests how a seeder responds to hosts that wait for an image, offer one, or report its deletion.
import { imageRef, type ImageKey } from '@quarry/content';
import type { SignRequest } from '@quarry/download';
import { CodedError, createSeededRandom } from '@quarry/runtime';
import { expect, test } from 'vitest';
import { glanceId } from '../../../origin/test/support/glance-like.ts';
import { emptyState, parsePolicy } from '../../src/index.ts';
import { RED, validOffer } from '../signing/offering.ts';
import { idle, minuteOfDay, startGlanceSeeder } from './watching-seeder.ts';

const RESPONSE_TTL_MS = 5000;
const RETRY_MS = 3000;
const KINDS = [
  'await',
  'offer',
  'follow',
  'deleted',
  'leave',
  'refill',
  'adopt',
  'base',
] as const satisfies readonly SignRequest['kind'][];
const PUBLIC = { visibility: 'public', owner: 'admin' };
const SNAPSHOT = { image_type: 'snapshot' };
const bytesOf = (seed: number): Uint8Array => createSeededRandom(seed).bytes(70_000);
const awaiting = (key: ImageKey): SignRequest => ({ kind: 'await', key });

test('queries Glance once and reads the image once for 300 waiting hosts', async () => {
  const { glance, watcher, ask, read } = await startGlanceSeeder();
  const key = glance.add(bytesOf(1));
  const askAll = async () => {
    const answers = await Promise.all(Array.from({ length: 300 }, (_, host) => ask(awaiting(key), `host-${host}`)));
    return new Set(answers.map(({ state }) => state));
  };
  const gate = Promise.withResolvers<void>();
  glance.faults.readWaitsFor = gate.promise;
  expect(await askAll()).toEqual(new Set(['working']));
  gate.resolve();
  await idle(watcher);
  expect(await askAll()).toEqual(new Set(['signed']));
  expect(glance.use).toEqual({ lookups: 1, presences: 0, lists: 0, opened: [key.ref] });
  expect((await ask(awaiting(key))).workedBytes).toBe(key.imageBytes);
  expect((await read(key.ref)).equals(bytesOf(1))).toBe(true);
});

test.for([PUBLIC, SNAPSHOT])(
  'starts reading an image for a waiting host immediately, ahead of queued and running reads (%#)',
  async (kind) => {
    const { glance, watcher, ask, clock } = await startGlanceSeeder();
    const others = [1, 2, 3, 4].map((seed) => glance.add(bytesOf(seed), kind));
    const key = glance.add(bytesOf(5));
    const gate = Promise.withResolvers<void>();
    glance.faults.readWaitsFor = gate.promise;
    await watcher.pollNow();
    await clock.advance(RESPONSE_TTL_MS);
    await ask(awaiting(key));
    expect(watcher.summary().reads.map(({ image }) => image)).toEqual([others[0]?.ref, key.ref]);
    gate.resolve();
    await idle(watcher);
    expect(watcher.summary().counts).toMatchObject({ seeded: 5 });
  },
);

test('outside watch.hours, signs offers but reads only images that a host is waiting for', async () => {
  const { glance, watcher, ask, addHost } = await startGlanceSeeder((clock) => ({
    hours: [{ from: (minuteOfDay(clock) + 120) % 1440, to: (minuteOfDay(clock) + 180) % 1440 }],
  }));
  glance.add(bytesOf(1), PUBLIC);
  const offered = glance.add(bytesOf(2));
  const awaited = glance.add(bytesOf(3), PUBLIC);
  await watcher.pollNow();
  const { peer, record } = await validOffer(addHost(), { ...offered, dedupScope: RED }, bytesOf(2));
  await ask({ kind: 'offer', key: offered, offer: record }, peer);
  await ask(awaiting(awaited));
  await idle(watcher);
  expect(glance.use.opened).toEqual([awaited.ref]);
  expect(watcher.summary().counts).toMatchObject({ seeded: 2, queued: 1 });
});

test("waits for a snapshot's offer while a host reports its upload, and reads it from Glance if no offer arrives", async () => {
  const { glance, watcher, ask, addHost, clock, manifestOf } = await startGlanceSeeder();
  const offered = glance.add(bytesOf(1), SNAPSHOT);
  const orphan = glance.add(bytesOf(2), SNAPSHOT);
  for (let round = 0; round < 20; round += 1) {
    for (const { ref } of [offered, orphan]) watcher.noteUpload(ref);
    await watcher.pollNow();
    await clock.advance(5000);
    await idle(watcher);
  }
  const { peer, record } = await validOffer(addHost(), { ...offered, dedupScope: RED }, bytesOf(1));
  await ask({ kind: 'offer', key: offered, offer: record }, peer);
  await idle(watcher);
  expect((await manifestOf(offered.ref)).id).toBe(record.manifest);
  expect(glance.use.opened).toEqual([]);
  for (let round = 0; round < 3; round += 1) {
    await clock.advance(60_000);
    await idle(watcher);
  }
  expect(glance.use.opened).toEqual([orphan.ref]);
});

test('gives hosts time to resend offers after a restart, except for public images and those a host is waiting for', async () => {
  const { glance, watcher, ask, addHost, clock, manifestOf } = await startGlanceSeeder((clock) => ({
    saved: { ...emptyState, listedAtMs: clock.wallMs() },
  }));
  const ofOperator = glance.add(bytesOf(1), PUBLIC);
  const awaited = glance.add(bytesOf(2), SNAPSHOT);
  const offered = glance.add(bytesOf(3), SNAPSHOT);
  const orphan = glance.add(bytesOf(4), SNAPSHOT);
  await watcher.pollNow();
  await clock.advance(10_000);
  await idle(watcher);
  const { peer, record } = await validOffer(addHost(), { ...offered, dedupScope: RED }, bytesOf(3));
  await ask({ kind: 'offer', key: offered, offer: record }, peer);
  await ask(awaiting(awaited));
  await idle(watcher);
  expect((await manifestOf(offered.ref)).id).toBe(record.manifest);
  expect(glance.use.opened).toEqual([ofOperator.ref, awaited.ref]);
  await clock.advance(10_000);
  await idle(watcher);
  expect(glance.use.opened).toEqual([ofOperator.ref, awaited.ref, orphan.ref]);
});

test('limits how long a host can delay an image by announcing an offer that it never sends', async () => {
  const { glance, watcher, ask, clock } = await startGlanceSeeder();
  const ofOperator = glance.add(bytesOf(1), PUBLIC);
  const awaited = glance.add(bytesOf(2), SNAPSHOT);
  const other = glance.add(bytesOf(3), SNAPSHOT);
  const promise = async (): Promise<void> => {
    for (const { ref } of [ofOperator, awaited, other]) watcher.noteUpload(ref);
    await idle(watcher);
  };
  await promise();
  await watcher.pollNow();
  await idle(watcher);
  await ask(awaiting(awaited));
  await idle(watcher);
  expect(glance.use.opened).toEqual([ofOperator.ref]);
  await clock.advance(6000);
  await idle(watcher);
  expect(glance.use.opened).toEqual([ofOperator.ref, awaited.ref]);
  for (let ms = 0; ms < 32 * 60_000; ms += 15_000) await clock.advance(15_000).then(promise);
  expect(glance.use.opened).toEqual([ofOperator.ref, awaited.ref, other.ref]);
});

test('tries only three of many forged offers for an image', async () => {
  const { glance, watcher, ask, addHost, logged, read } = await startGlanceSeeder();
  const gate = Promise.withResolvers<void>();
  glance.faults.readWaitsFor = gate.promise;
  await ask(awaiting(glance.add(bytesOf(1)))); // occupies the only read slot
  const key = glance.add(bytesOf(2));
  for (let i = 0; i < 10; i += 1) {
    const { peer, record } = await validOffer(addHost(), { ...key, dedupScope: RED }, bytesOf(3));
    for (const _ of [1, 2]) await ask({ kind: 'offer', key, offer: { ...record, hash: key.hash } }, peer);
  }
  gate.resolve();
  await idle(watcher);
  expect(logged('offer rejected')).toMatchObject([{ peer: 'host-0' }, { peer: 'host-1' }, { peer: 'host-2' }]);
  expect((await read(key.ref)).equals(bytesOf(2))).toBe(true);
});

test.for(['unlisted', 'skipped', 'queued', 'seeded'])(
  'responds to an incorrect size or hash as if the image ID were unknown (stage: %s)',
  async (stage) => {
    const { glance, watcher, ask, tombstoned } = await startGlanceSeeder();
    const key = glance.add(bytesOf(1), stage === 'queued' ? SNAPSHOT : {});
    if (stage === 'queued') watcher.noteUpload(key.ref);
    if (stage !== 'unlisted') await watcher.pollNow();
    if (stage === 'seeded') await ask(awaiting(key));
    await idle(watcher);
    const before = watcher.summary().counts;
    expect(Object.keys(before).filter((name) => before[name as 'queued'] > 0)).toEqual(
      stage === 'unlisted' ? [] : [stage],
    );
    const wrongKeys = [
      { ...key, imageBytes: key.imageBytes + 1 },
      { ...key, hash: { ...key.hash, value: 'ab'.repeat(64) } },
    ];
    for (const kind of KINDS) {
      const ofUnknown = await ask({ kind, key: { ...key, ref: imageRef(glanceId(999)) } });
      expect(ofUnknown.state).toBe('gone');
      for (const wrong of wrongKeys) expect(await ask({ kind, key: wrong })).toEqual(ofUnknown);
    }
    expect(watcher.summary()).toMatchObject({ counts: before, reads: [] });
    expect(tombstoned).toEqual([]);
  },
);

test('includes the reason when it refuses a request', async () => {
  const policy = parsePolicy({ rule: [{ name: 'no tests', action: 'skip', names: ['test'] }, { name: 'all' }] }, '');
  const { glance, watcher, ask, foundHidden, clock } = await startGlanceSeeder(() => ({ policy }));
  const expectRefusal = async (key: ImageKey, reason: string): Promise<void> =>
    expect(await ask(awaiting(key))).toMatchObject({ state: 'refused', reason: expect.stringContaining(reason) });
  await expectRefusal(glance.add(bytesOf(1), { name: 'test' }), 'rule "no tests" skips the image');
  await expectRefusal(glance.add(bytesOf(2), { status: 'deactivated' }), 'deactivated');
  const hidden = glance.add(bytesOf(3));
  glance.hidden.add(hidden.ref);
  await expectRefusal(hidden, "hides this image from the seeder's account");
  expect(foundHidden).toEqual([hidden.ref]);
  expect(await ask(awaiting(hidden))).toMatchObject({ obstacle: 'account' });

  const broken = glance.add(bytesOf(4));
  glance.faults.read = new CodedError('ORIGIN_FORBIDDEN', 'HTTP 403');
  for (const failures of [0, 1, 2]) {
    await clock.advance(failures * RETRY_MS);
    await ask(awaiting(broken));
    await idle(watcher);
  }
  for (let i = 0; i < 10; i += 1) await expectRefusal(broken, 'HTTP 403');
  await clock.advance(3_600_000);
  await idle(watcher);
  expect(glance.use.opened).toEqual([broken.ref, broken.ref, broken.ref]);

  glance.faults.lookup = new CodedError('ORIGIN_UNAUTHORIZED', 'HTTP 401');
  await expectRefusal(glance.add(bytesOf(5)), 'the seeder cannot query Glance: HTTP 401');
});

test.for([
  ['still has the image', false],
  ['hides the image', false],
  ['fails', false],
  ['has deleted the image', true],
] as const)("acts on a host's deletion report only if Glance confirms it (Glance %s)", async ([answer, isGone]) => {
  const { glance, watcher, ask, tombstoned, cache } = await startGlanceSeeder();
  const key = glance.add(bytesOf(1));
  await ask(awaiting(key));
  await idle(watcher);
  if (answer === 'hides the image') glance.hidden.add(key.ref);
  if (answer === 'fails') glance.faults.lookup = new CodedError('ORIGIN_UNAUTHORIZED', 'HTTP 401');
  if (answer === 'has deleted the image') glance.remove(key.ref);
  await ask({ kind: 'deleted', key });
  expect(tombstoned).toEqual(isGone ? [key.ref] : []);
  expect(cache.usage().presentBytes).toBe(isGone ? 0 : key.imageBytes);
});

test.for([PUBLIC, SNAPSHOT])('discards an image that is deleted while the seeder is reading it (%#)', async (kind) => {
  const { glance, watcher, ask, catalog, cache } = await startGlanceSeeder();
  const key = glance.add(bytesOf(1), kind);
  const gate = Promise.withResolvers<void>();
  glance.faults.readWaitsFor = gate.promise;
  await ask(awaiting(key));
  glance.remove(key.ref);
  await ask({ kind: 'deleted', key });
  gate.resolve();
  await idle(watcher);
  expect(glance.use.opened).toEqual([key.ref]);
  expect(await catalog.findRecords(key.ref)).toEqual([]);
  expect(cache.usage().presentBytes).toBe(0);
});

test('withdraws deactivated images, whether they are private or public', async () => {
  const { glance, watcher, ask, tombstoned, catalog, clock } = await startGlanceSeeder();
  const keys = [glance.add(bytesOf(1)), glance.add(bytesOf(2), PUBLIC)] as const;
  for (const key of keys) await ask(awaiting(key));
  await idle(watcher);
  for (const { ref } of keys) glance.change(ref, { status: 'deactivated' });
  await watcher.pollNow();
  expect(tombstoned.toSorted()).toEqual(keys.map(({ ref }) => ref));
  expect(await Array.fromAsync(catalog.listRecords(), ({ ref }) => ref)).toEqual([]);
  await clock.advance(RESPONSE_TTL_MS);
  expect(await ask(awaiting(keys[0]))).toMatchObject({ state: 'refused' });
});

test.for(['active', 'deactivated'])(
  'signs a tombstoned image only if Glance confirms that it is available again (%s)',
  async (status) => {
    const { glance, watcher, ask, tombstoned, catalog } = await startGlanceSeeder();
    const key = glance.add(bytesOf(1));
    await watcher.pollNow();
    tombstoned.push(key.ref);
    const asking = await ask(awaiting(key));
    glance.change(key.ref, { status });
    await idle(watcher);
    expect([asking.state, (await catalog.findRecords(key.ref)).length]).toEqual([
      'working',
      status === 'active' ? 1 : 0,
    ]);
  },
);

test.for([PUBLIC, SNAPSHOT])(
  'rereads lost chunks of a public image, and of a private image only when a host requests a refill (%#)',
  async (kind) => {
    const { glance, watcher, ask, cache, manifestOf, read } = await startGlanceSeeder();
    const key = glance.add(bytesOf(1), kind);
    await ask(awaiting(key));
    await idle(watcher);
    const { id, packs } = await manifestOf(key.ref);
    for (const pack of packs)
      await cache.dropChunks(pack, cache.present(pack) ?? expect.fail('expected the pack to be cached'));
    expect(await ask(awaiting(key))).toMatchObject({ state: kind === PUBLIC ? 'working' : 'signed' });
    await ask({ kind: 'refill', key });
    await idle(watcher);
    expect((await manifestOf(key.ref)).id).toBe(id);
    expect((await read(key.ref)).equals(bytesOf(1))).toBe(true);
  },
);

test.for([
  ['an unshelve', { canReadOrigin: true, prepareWithinMs: 1000 }, 'not-cached', 1],
  ['a base file', { canReadOrigin: true }, undefined, 2],
  ['a host that cannot read from Glance', {}, undefined, 2],
] as const)('decides who reads the evicted chunks of a signed image for %s', async ([, request, obstacle, reads]) => {
  const { glance, watcher, ask, cache, manifestOf } = await startGlanceSeeder();
  const key = glance.add(bytesOf(1), SNAPSHOT);
  await ask(awaiting(key));
  await idle(watcher);
  for (const pack of (await manifestOf(key.ref)).packs)
    await cache.dropChunks(pack, cache.present(pack) ?? expect.fail('expected the pack to be cached'));
  expect((await ask({ kind: 'refill', key, ...request })).obstacle).toBe(obstacle);
  await idle(watcher);
  expect(glance.use.opened).toHaveLength(reads);
});

test("keeps a snapshot's offer when a concurrent listing returns older metadata", async () => {
  const { glance, watcher, ask, addHost, manifestOf } = await startGlanceSeeder();
  const gate = Promise.withResolvers<void>();
  glance.faults.readWaitsFor = gate.promise;
  await ask(awaiting(glance.add(bytesOf(1)))); // occupies the only read slot
  const key = glance.add(bytesOf(2), SNAPSHOT);
  const { peer, record } = await validOffer(addHost(), { ...key, dedupScope: RED }, bytesOf(2));
  const offer = () => ask({ kind: 'offer', key, offer: record }, peer);
  glance.change(key.ref, { status: 'saving', size: null });
  glance.faults.duringList = () => {
    glance.change(key.ref, { status: 'active', size: key.imageBytes });
    return offer();
  };
  await watcher.pollNow();
  gate.resolve();
  await idle(watcher);
  expect(await offer()).toMatchObject({ state: 'signed' });
  expect((await manifestOf(key.ref)).id).toBe(record.manifest);
});

const LAGGING = [
  { status: 'saving', size: null },
  { status: 'queued', size: null, os_hash_value: null, checksum: null },
  { status: 'active', os_hash_value: null, checksum: null },
];

test.for(LAGGING)('keeps an image signed if a lagging Glance database returns %j', async (older) => {
  const { glance, watcher, ask, clock } = await startGlanceSeeder();
  const key = glance.add(bytesOf(1));
  await ask(awaiting(key));
  await idle(watcher);
  glance.change(key.ref, older);
  await watcher.pollNow();
  await clock.advance(RESPONSE_TTL_MS);
  expect(await ask(awaiting(key))).toMatchObject({ state: 'signed' });
  expect(glance.use.opened).toEqual([key.ref]);
});

test.for(LAGGING)(
  'signs a queued offer without reading the store if a later listing returns stale metadata %j',
  async (older) => {
    const { glance, watcher, ask, addHost, manifestOf } = await startGlanceSeeder();
    const gate = Promise.withResolvers<void>();
    glance.faults.readWaitsFor = gate.promise;
    const other = glance.add(bytesOf(1));
    await ask(awaiting(other)); // occupies the only read slot
    const key = glance.add(bytesOf(2), SNAPSHOT);
    const { peer, record } = await validOffer(addHost(), { ...key, dedupScope: RED }, bytesOf(2));
    await ask({ kind: 'offer', key, offer: record }, peer);
    glance.change(key.ref, older);
    await watcher.pollNow();
    gate.resolve();
    await idle(watcher);
    expect((await manifestOf(key.ref)).id).toBe(record.manifest);
    expect(glance.use.opened).toEqual([other.ref]);
  },
);

test("reuses the result of a Glance lookup that took a minute for the host's next request", async () => {
  const { glance, ask, clock } = await startGlanceSeeder();
  const key = glance.add(bytesOf(1));
  const { showMetadata } = glance.api;
  glance.api.showMetadata = (ref) => clock.sleep(60_000).then(() => showMetadata(ref));
  const first = ask({ kind: 'follow', key });
  await clock.advance(1);
  await clock.advance(60_000);
  await first;
  await ask({ kind: 'follow', key });
  expect(glance.use.lookups).toBe(1);
});

test('ignores a deletion report if the image reappears after a transient 404', async () => {
  const { glance, watcher, ask, tombstoned, clock } = await startGlanceSeeder();
  const key = glance.add(bytesOf(1));
  await ask(awaiting(key));
  await idle(watcher);
  const { showMetadata } = glance.api;
  glance.api.showMetadata = () => {
    glance.api.showMetadata = showMetadata;
    return Promise.reject(new CodedError('ORIGIN_NOT_FOUND', 'HTTP 404'));
  };
  const answer = ask({ kind: 'deleted', key });
  for (const _ of [1, 2]) await clock.advance(RETRY_MS);
  expect(await answer).toMatchObject({ state: 'signed' });
  expect(tombstoned).toEqual([]);
});
