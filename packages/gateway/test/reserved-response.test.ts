import { unlessAborted } from '@quarry/runtime';
import { describe, expect, it } from 'vitest';
import { asGlance, bytes, FILE, isData, start, until } from './support/file-gateway.ts';
import { openBroken } from './support/memory-images.ts';
import { reply } from './support/scripted-glance.ts';
import type { ScriptedGlance, WireRequest } from './support/scripted-glance.ts';
import { query } from './support/start-gateway.ts';
import type { TestGateway } from './support/start-gateway.ts';

const TOKEN = { 'x-auth-token': 'of-the-caller' };
const BOTH_TOKENS = { ...TOKEN, 'x-service-token': 'of-nova' };

interface Cloud {
  readonly glance: ScriptedGlance;
  readonly gateway: TestGateway;
  /** Keystone responses that `holdsKeystone` has delayed. Calling a function sends its response. */
  readonly held: (() => void)[];
  /** Makes Glance reject all tokens from now on. */
  expire(): void;
  /** Makes Glance reject requests with a service token from now on. */
  expireServiceToken(): void;
}

/**
 * Starts a fake Glance with a Keystone that reports the given token lifetime. If the lifetime is undefined, Glance does
 * not advertise a Keystone URL.
 */
async function startCloud(
  lifetimeSeconds: number | undefined,
  { holdsKeystone = false, serviceSeconds = 0, serviceRole = 'service' } = {},
): Promise<Cloud> {
  let isExpired = false;
  let isServiceExpired = false;
  const held: Cloud['held'] = [];
  const answer = (request: WireRequest): void => {
    if (request.target.startsWith('/v3/auth/tokens')) {
      const now = Date.UTC(2026, 0, 1);
      const isService = request.headers['x-subject-token'] === BOTH_TOKENS['x-service-token'];
      const seconds = isService ? serviceSeconds : (lifetimeSeconds ?? 0);
      if (seconds <= 0) return reply(request, '401 Unauthorized', [], '{"error":{"code":401}}');
      const expires_at = new Date(now + seconds * 1000).toISOString();
      const body = JSON.stringify({ token: { expires_at, roles: [{ name: isService ? serviceRole : 'member' }] } });
      const send = (): void => reply(request, '200 OK', [['Date', new Date(now).toUTCString()]], body);
      return holdsKeystone ? void held.push(send) : send();
    }
    const isRejected = isExpired || (isServiceExpired && 'x-service-token' in request.headers);
    if (request.headers['x-auth-token'] !== undefined && !isRejected) return asGlance(request);
    const keystone: [string, string] = ['WWW-Authenticate', `Keystone uri="${cloud.glance.url}"`];
    reply(request, '401 Unauthorized', lifetimeSeconds === undefined ? [] : [keystone]);
  };
  const cloud = {
    ...(await start(answer, { reserveAfterMs: 0 })),
    held,
    expire: () => void (isExpired = true),
    expireServiceToken: () => void (isServiceExpired = true),
  };
  return cloud;
}

const heldRequests = ({ glance }: Cloud): number => glance.requests.filter(isData).length;

describe('token expiry during a download', () => {
  it('validates a token only once for all downloads that use it', async () => {
    const cloud = await startCloud(5);
    const failing = Promise.withResolvers<never>();
    cloud.gateway.images.onOpen = async (_image, options) => openBroken(bytes, options, 131_072, () => failing.promise);
    const answers = [1, 2, 3].map(() => query(cloud.gateway.url, FILE, { headers: TOKEN }));
    await until(() => heldRequests(cloud) === answers.length);
    failing.reject(new Error('all peers are offline'));
    await Promise.all(answers);
    expect(cloud.glance.requests.filter(({ target }) => target.startsWith('/v3/auth/tokens'))).toHaveLength(1);
  });

  it('resumes from the reserved Glance response if the cluster fails after the token has expired', async () => {
    const cloud = await startCloud(5);
    const failing = Promise.withResolvers<never>();
    cloud.gateway.images.onOpen = async (_image, options) => openBroken(bytes, options, 131_072, () => failing.promise);
    const answered = query(cloud.gateway.url, FILE, { headers: TOKEN });
    await until(() => heldRequests(cloud) === 1);
    cloud.expire();
    failing.reject(new Error('all peers are offline'));
    const answer = await answered;
    expect(answer).toMatchObject({ status: 200, isWhole: true });
    expect(answer.body.equals(bytes)).toBe(true);
    expect(cloud.gateway.images.origin.held).toBe(0);
  });

  it('serves from the reserved Glance response if the token expires while waiting for a read slot', async () => {
    const cloud = await startCloud(5);
    const turn = Promise.withResolvers<void>();
    cloud.gateway.images.onOriginRead = async () => {
      await turn.promise;
      return { take: async () => {}, release: () => {} };
    };
    const answered = query(cloud.gateway.url, FILE, { headers: TOKEN });
    await until(() => heldRequests(cloud) === 1);
    cloud.expire();
    turn.resolve();
    const answer = await answered;
    expect(answer).toMatchObject({ status: 200, isWhole: true });
    expect(answer.body.equals(bytes)).toBe(true);
  });

  it('does not occupy a second Glance worker while the download is already reading from Glance', async () => {
    const cloud = await startCloud(5, { holdsKeystone: true });
    const taking = Promise.withResolvers<void>();
    const mayTake = Promise.withResolvers<void>();
    const take = (): Promise<void> => {
      taking.resolve();
      return mayTake.promise;
    };
    cloud.gateway.images.onOriginRead = async () => ({ take, release: () => {} });
    const answered = query(cloud.gateway.url, FILE, { headers: TOKEN });
    await taking.promise;
    await until(() => cloud.held.length > 0);
    for (const send of cloud.held) send();
    // If the gateway had requested a reserved response, that request would reach Glance before these complete.
    for (let turn = 0; turn < 5; turn += 1) await query(cloud.gateway.url, '/versions');
    expect(heldRequests(cloud)).toBe(1);
    mayTake.resolve();
    expect((await answered).body.equals(bytes)).toBe(true);
  });

  it.each([
    { userSeconds: 3600, serviceSeconds: 5, serviceRole: 'service', reserved: 0 },
    { userSeconds: 5, serviceSeconds: 3600, serviceRole: 'service', reserved: 0 },
    { userSeconds: 0, serviceSeconds: 3600, serviceRole: 'custom', reserved: 0 },
    { userSeconds: 5, serviceSeconds: 3600, serviceRole: 'member', reserved: 1 },
    { userSeconds: 5, serviceSeconds: 10, serviceRole: 'service', reserved: 1 },
    { userSeconds: 0, serviceSeconds: 5, serviceRole: 'service', reserved: 1 },
  ])(
    'reserves $reserved responses if the user token lasts $userSeconds s and a $serviceRole token $serviceSeconds s',
    async ({ userSeconds, reserved, ...service }) => {
      const cloud = await startCloud(userSeconds, service);
      const failing = Promise.withResolvers<never>();
      cloud.gateway.images.onOpen = async (_, options) => openBroken(bytes, options, 131_072, () => failing.promise);
      const answered = query(cloud.gateway.url, FILE, { headers: BOTH_TOKENS });
      await until(() => cloud.glance.requests.filter(({ target }) => target.startsWith('/v3/auth')).length === 2);
      await until(() => heldRequests(cloud) >= reserved);
      // If the gateway had requested a reserved response, that request would reach Glance before these complete.
      for (let turn = 0; turn < 5; turn += 1) await query(cloud.gateway.url, '/versions');
      expect(heldRequests(cloud)).toBe(reserved);

      if (reserved > 0) cloud.expire();
      else if (service.serviceSeconds < userSeconds) cloud.expireServiceToken();
      failing.reject(new Error('all peers are offline'));
      expect((await answered).body.equals(bytes)).toBe(true);
    },
  );

  it('reads from Glance with only the user token if the service token expires before the first byte', async () => {
    const cloud = await startCloud(3600, { serviceSeconds: 5 });
    cloud.gateway.images.onOriginRead = async () => {
      cloud.expireServiceToken();
      return { take: async () => {}, release() {} };
    };
    expect((await query(cloud.gateway.url, FILE, { headers: BOTH_TOKENS })).body.equals(bytes)).toBe(true);
    expect((await query(cloud.gateway.url, FILE, { headers: BOTH_TOKENS })).status).toBe(401);
  });

  it('stops waiting for a seeder before the token expires', async () => {
    const { gateway } = await startCloud(5);
    gateway.images.onAwaitSignature = (_, options) => unlessAborted(new Promise(() => {}), options);
    expect((await query(gateway.url, FILE, { headers: TOKEN })).body.equals(bytes)).toBe(true);
    expect(gateway.served).toMatchObject([{ reason: 'SWARM_NOT_SIGNED' }]);
  });

  it.each([
    ['is not about to expire', 3600, '/v3/auth/tokens'],
    ['expires at an unknown time', undefined, '/v2/images?limit'],
  ])('does not reserve a Glance response if the token %s', async (_, lifetimeSeconds, lastRequestPath) => {
    const cloud = await startCloud(lifetimeSeconds);
    const ending = Promise.withResolvers<undefined>();
    cloud.gateway.images.onOpen = async (_image, options) => {
      const opened = openBroken(bytes, options, 131_072, () => ending.promise);
      const rest = openBroken(bytes, { offset: 131_072, length: bytes.length - 131_072 }, bytes.length, async () => {});
      return {
        ...opened,
        bytes: (async function* () {
          yield* opened.bytes;
          yield* rest.bytes;
        })(),
      };
    };
    const answered = query(cloud.gateway.url, FILE, { headers: TOKEN });
    await until(() => cloud.glance.requests.some(({ target }) => target.startsWith(lastRequestPath)));
    await query(cloud.gateway.url, '/versions'); // lets any request for a reserved response reach Glance
    ending.resolve(undefined);
    expect((await answered).body.equals(bytes)).toBe(true);
    expect(heldRequests(cloud)).toBe(0);
  });
});
