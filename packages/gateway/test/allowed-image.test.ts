// Tests `findAllowedImage`, which checks access to the base image during an unshelve, and which a seeder uses to check
// a host's tokens.
import { imageRef } from '@quarry/content';
import { systemClock as clock } from '@quarry/runtime';
import { expect, onTestFinished, test } from 'vitest';
import { createThrottle, createUpstream, findAllowedImage, gatewayDefaults } from '../src/index.ts';
import { startUploadGlance } from './upload/support/upload-glance.ts';

const ACTIVE = { status: 'active', size: 1234, os_hash_algo: 'sha512', os_hash_value: 'ab'.repeat(64) };

/**
 * `findFault` returns the status to inject for a request, 0 to reset the connection, or undefined for Glance's normal
 * response.
 */
async function check(findFault: (number: number, hasServiceToken: boolean) => number | undefined) {
  const glance = await startUploadGlance();
  const upstream = createUpstream({ clock }, { url: glance.url });
  onTestFinished(() => {
    upstream.close();
    return glance.stop();
  });
  glance.onShow = (response) => {
    const { headers } = response.req;
    const status = findFault(glance.requests.length, 'x-service-token' in headers) ?? (headers.range ? 416 : undefined);
    if (status === 0) response.socket?.resetAndDestroy();
    else if (status !== undefined) response.writeHead(status).end();
    return status !== undefined;
  };
  const wanted = { ref: imageRef(glance.add(ACTIVE).id), rawHeaders: ['X-Auth-Token', 'a', 'X-Service-Token', 'b'] };
  const deps = { upstream, clock, throttle: createThrottle(clock, upstream), tuning: gatewayDefaults };
  const { image } = await findAllowedImage(deps, wanted, new AbortController());
  return image !== undefined;
}

test.for([0, 502, 503, 504])(
  'allows access to an image even if three out of four Glance requests fail (status %i, 0 = reset)',
  async (status) => {
    expect(await check((number) => (number % 4 === 0 ? undefined : status))).toBe(true);
  },
);

test.for([0, 500, 503])(
  'reports Glance as unreachable, instead of denying access, if every request fails (status %i, 0 = reset)',
  async (status) => {
    await expect(check(() => status)).rejects.toMatchObject({ code: 'GATEWAY_GLANCE_UNREACHABLE' });
  },
);

test('falls back to the user token if the service token has expired', async () => {
  expect(await check((_, hasServiceToken) => (hasServiceToken ? 401 : undefined))).toBe(true);
});

test.for([401, 403, 404])(
  'denies access to an image if the metadata request or the authorization probe returns %i',
  async (status) => {
    expect([await check(() => status), await check((number) => (number > 1 ? status : undefined))]).toEqual([
      false,
      false,
    ]);
  },
);
