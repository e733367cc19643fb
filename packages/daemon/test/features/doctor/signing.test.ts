import { writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { createVirtualClock, silentLogger } from '@quarry/runtime';
import { afterAll, expect, test } from 'vitest';
import { createWarnings, HIDDEN_TOPIC, QEMU_IMG_TOPIC, UNSIGNED_TOPIC } from '../../../src/common/warnings.ts';
import { warningFindings } from '../../../src/features/doctor/checks/state.ts';
import { createDoctorFixture, findingsFor, healthyDaemon } from './doctor-fixture.ts';

const fixture = await createDoctorFixture();
afterAll(() => fixture.close());

/** Starts a fake Glance without images, and returns the origin settings for it. */
async function fakeGlance() {
  const url = await fixture.serve((request, response) => {
    if (request.headers['x-auth-token'] !== 'token') return void response.writeHead(401).end();
    response.end('{"images":[]}');
  });
  const tokenFile = join(fixture.directory, 'token');
  await writeFile(tokenFile, 'token', { mode: 0o600 });
  return { 'origin.kind': 'glance', 'origin.url': url, 'origin.tokenFile': tokenFile };
}

test.for([
  ['a token that Glance accepts', async (): Promise<string> => 'token', 'ok', ''],
  ['a token that Glance rejects', async (): Promise<string> => 'other', 'error', 'service_type'],
  [
    'no token from Keystone',
    () => Promise.reject(new Error('Keystone rejected the credentials')),
    'error',
    'origin.credentialsFile',
  ],
] as const)('checks the credentials of a seeder that obtains %s', async ([, readToken, level, advice]) => {
  const settings = { ...(await fakeGlance()), 'origin.tokenFile': '' };
  const seeder = fixture.examinedHost(settings, { role: 'seeder', daemon: healthyDaemon({ readToken }) });
  expect(await findingsFor(seeder, 'glance-token')).toMatchObject([{ level, advice: expect.stringContaining(advice) }]);
});

test("reports a rate limit on the seeder's account without sending another request with its token", async () => {
  const readToken = (): Promise<string> => Promise.reject(new Error('the token must not be used'));
  const daemon = healthyDaemon({ readToken, isGlanceThrottled: () => true });
  const seeder = fixture.examinedHost(await fakeGlance(), { role: 'seeder', daemon });
  expect(await findingsFor(seeder, 'glance-token')).toMatchObject([
    { level: 'warning', message: expect.stringContaining('rate-limiting') },
  ]);
});

test('skips the Glance account and polling checks on a node', async () => {
  const node = fixture.examinedHost(await fakeGlance(), { role: 'node' });
  for (const check of ['account', 'read-only', 'deletions']) expect(await findingsFor(node, check)).toEqual([]);
});

test('warns if a seeder does not poll its Glance origin, because deleted images would stay cached', async () => {
  const glance = await fakeGlance();
  const found = (flags: object) => findingsFor(fixture.examinedHost(flags, { role: 'seeder' }), 'deletions');
  expect(await found(glance)).toMatchObject([{ level: 'warning', advice: expect.stringContaining('watch.everyMs') }]);
  expect(await found({ ...glance, 'watch.everyMs': '1m' })).toEqual([]);
  expect(await found({ 'origin.kind': 'directory', 'origin.path': fixture.directory })).toEqual([]);
});

test.for([
  [UNSIGNED_TOPIC, 'a seeder is running'],
  [HIDDEN_TOPIC, 'context_is_admin'],
  [QEMU_IMG_TOPIC, 'seeder.rawImages'],
] as const)('reports the warning "%s" as a finding with advice until it expires', async ([topic, advice]) => {
  const clock = createVirtualClock();
  const warnings = createWarnings({ clock, logger: silentLogger });
  warnings.set(topic, 'the reason', { forMs: 1000 });
  expect(warningFindings(warnings.all)).toMatchObject([
    { level: 'warning', message: 'the reason', advice: expect.stringContaining(advice) },
  ]);
  await clock.advance(1000);
  expect(warningFindings(warnings.all)).toEqual([]);
});
