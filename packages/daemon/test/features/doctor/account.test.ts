// Covers the Glance releases and settings that test/integration/seeder-account.test.ts cannot run.
import { afterAll, expect, test } from 'vitest';
import { examine } from '../../../src/features/doctor/examine.ts';
import { createDoctorFixture, healthyDaemon } from './doctor-fixture.ts';

const fixture = await createDoctorFixture();
afterAll(() => fixture.close());

interface FakeGlance {
  /** The owners of the private images that the account sees. */
  readonly owners?: readonly (string | null)[];
  /** HTTP statuses by request. The defaults are those of the policy in the installation guide. */
  readonly tasks?: number;
  readonly metadefs?: number;
  readonly info?: number;
  readonly cache?: number;
  readonly POST?: number;
  readonly PUT?: number;
  readonly DELETE?: number;
  readonly PATCH?: number;
  readonly isOpen?: boolean;
  /** Whether an access rule allows only the images API, unless the request has a service token. */
  readonly isFiltered?: boolean;
}

async function examineWith({ owners = [], isOpen, isFiltered, ...overrides }: FakeGlance, isPolled = false) {
  const statuses: Record<string, number> = { tasks: 403, metadefs: 403, POST: 403, PATCH: 403, ...overrides };
  const methods = new Set<string>();
  const url = await fixture.serve(({ method = '', url: path = '', headers }, response) => {
    methods.add(method);
    if (!isOpen && headers['x-auth-token'] !== 'token') return void response.writeHead(401).end();
    if (isFiltered && !path.startsWith('/v2/images') && !headers['x-service-token'])
      return void response.writeHead(401).end();
    const status = statuses[method] ?? statuses[path.split(/[/?]/)[2] ?? ''] ?? 200;
    response.writeHead(status).end(JSON.stringify({ images: owners.map((owner) => ({ id: 'image', owner })) }));
  });
  const daemon = healthyDaemon({ readToken: async () => 'token' });
  const host = fixture.examinedHost({ 'origin.kind': 'glance', 'origin.url': url }, { role: 'seeder', daemon });
  const { findings } = await examine(host, { isThorough: false, isPolled });
  const levelOf = (name: string) => findings.find(({ check }) => check === name)?.level;
  return { levels: [levelOf('account'), levelOf('read-only')], methods: [...methods], findings };
}

const two = ['red', 'blue'];
const rejected = { POST: 401, PATCH: 401, PUT: 401, DELETE: 401 };
test.for<[string, FakeGlance, string | undefined, string | undefined]>([
  ['an administrator in an empty cloud', { tasks: 200 }, 'ok', 'error'],
  ['a Glance without authentication', { tasks: 200, isOpen: true }, 'ok', undefined],
  ['a member in an empty cloud', { metadefs: 200, POST: 400 }, 'warning', 'error'],
  ['a reader that sees only its own images', { metadefs: 200, owners: ['red', 'red', null] }, 'warning', 'ok'],
  ['a custom read-only policy', { metadefs: 200, owners: two }, 'ok', 'ok'],
  ['an account that has reached its image quota', { POST: 413 }, 'ok', 'error'],
  ["the guide's policy behind an access rule that is always enforced", rejected, 'ok', 'ok'],
  ['such an access rule without the policy', { metadefs: 200, owners: two, ...rejected }, 'ok', 'error'],
  [
    'Glance 21, which validates a change before it applies the policy',
    { owners: two, PATCH: 409, info: 404 },
    'ok',
    'ok',
  ],
  ["the guide's account in Glance 2027.1", { tasks: 410, info: 403, owners: two }, 'ok', 'ok'],
  ['a reader in Glance 2027.1', { tasks: 410, info: 403, metadefs: 200 }, 'warning', 'ok'],
  ['a service account in Glance 2027.1', { tasks: 410, cache: 403, metadefs: 200 }, 'warning', 'ok'],
  ['a Glance that fails', { tasks: 503, metadefs: 503, POST: 503 }, undefined, undefined],
])("checks what the seeder's account can read and write, for %s", async ([, glance, ...levels]) => {
  expect((await examineWith(glance)).levels).toEqual(levels);
});

test.for<[string, FakeGlance, RegExp]>([
  ['there is no image to try', {}, /create images$/],
  ['the second request fails', { owners: two, PATCH: 503 }, /create images$/],
  ['the access rule allows deletion', { owners: two, ...rejected, DELETE: 404 }, /or modify their metadata$/],
  ['the access rule rejects every method', rejected, /create, modify, upload and delete images$/],
])('names only the writes that Glance has refused, if %s', async ([, glance, message]) => {
  const { findings } = await examineWith(glance);
  expect(findings.find(({ check }) => check === 'read-only')?.message).toMatch(message);
});

test('sends no writes for the health checks that the console polls', async () => {
  expect(await examineWith({ owners: two }, true)).toMatchObject({ levels: ['ok', undefined], methods: ['GET'] });
});

test.for<FakeGlance>([
  { tasks: 200 },
  { tasks: 200, isFiltered: true },
  { tasks: 410 },
  { tasks: 410, cache: 404, isFiltered: true },
])('the polled checks recognize an administrator from reads alone: %j', async (glance) => {
  const { levels, methods } = await examineWith(glance, true);
  expect([levels[1], methods]).toEqual(['error', ['GET']]);
});
