import { imageRef } from '@quarry/content';
import type { ImageKey } from '@quarry/content';
import { createGlanceOrigin } from '@quarry/origin';
import { createLifecycle, systemClock as clock } from '@quarry/runtime';
import { describe, expect, onTestFinished, test } from 'vitest';
import { startUploadGlance } from '../../../gateway/test/upload/support/upload-glance.ts';
import { createTokenCheck } from '../../src/images/check-tokens.ts';
import { loadConfig } from '../../src/load-config.ts';

const HASH = { algorithm: 'sha512', value: 'ab'.repeat(64) } as const;

/** Starts a Glance with one image, which `owner` can download, `viewer` can only see, and other tokens cannot see. */
async function start(seederToken: string) {
  const glance = await startUploadGlance();
  const { url } = glance;
  const origin = createGlanceOrigin({ clock, token: async () => seederToken }, { url });
  const lifecycle = createLifecycle();
  onTestFinished(async () => {
    await lifecycle.close();
    await origin.close();
    await glance.stop();
  });
  glance.onShow = (response) => {
    const { range, 'x-auth-token': token } = response.req.headers;
    if (token !== 'owner' && token !== 'viewer') response.writeHead(404).end();
    else if (range) response.writeHead(token === 'owner' ? 416 : 403).end();
    return response.headersSent;
  };
  const { id } = glance.add({ status: 'active', size: 1234, os_hash_algo: HASH.algorithm, os_hash_value: HASH.value });
  const config = loadConfig({ flags: { 'origin.kind': 'glance', 'origin.url': url } });
  const check = createTokenCheck({ config, clock, glance: origin }, lifecycle);
  return (authToken: string, changes: Partial<ImageKey> = {}) => {
    const key = { ref: imageRef(id), imageBytes: 1234, hash: HASH, ...changes };
    return check({ key, tokens: { authToken } }, new AbortController());
  };
}

describe.for([
  { seederToken: 'owner', access: 'can' },
  { seederToken: 'stranger', access: 'cannot' },
])('a seeder whose own account $access see the image', ({ seederToken }) => {
  test('accepts only a token that can download the image', async () => {
    const mayDownload = await start(seederToken);
    expect(await mayDownload('owner')).toBe(true);
    expect(await mayDownload('viewer')).toBe(false);
    expect(await mayDownload('stranger')).toBe(false);
  });

  test('refuses a request for other content, such as a deleted image whose ID was reused', async () => {
    const mayDownload = await start(seederToken);
    expect(await mayDownload('owner', { hash: { ...HASH, value: 'cd'.repeat(64) } })).toBe(false);
    expect(await mayDownload('owner', { imageBytes: 1235 })).toBe(false);
  });
});
