// Tests requests to Glance with tokens from a real Keystone, which can become invalid.
import { mkdtemp, rm, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { createGlanceOrigin, createKeystoneTokens, readCredentials } from '@quarry/origin';
import { runInProcess } from '@quarry/rig';
import { startCloud, type Cloud } from '@quarry/rig/openstack';
import { systemClock } from '@quarry/runtime';
import { afterAll, beforeAll, expect, test } from 'vitest';
import { describeWithOpenStack } from '../openstack/describe-with-openstack.ts';

describeWithOpenStack('credentials for a real Keystone', () => {
  let dir: string;
  let cloud: Cloud;
  let password: Readonly<Record<string, string>>;

  const openrc = async (lines: Readonly<Record<string, string>>): Promise<string> => {
    const path = join(dir, 'openrc');
    const text = Object.entries(lines).map(([key, value]) => `export ${key}='${value}'\n`);
    await writeFile(path, text.join(''), { mode: 0o600 });
    return path;
  };
  const revoke = async (token: string): Promise<void> => {
    const headers = { 'x-auth-token': cloud.nova.token, 'x-subject-token': token };
    const response = await fetch(`${cloud.keystone.url}/auth/tokens`, { method: 'DELETE', headers });
    if (!response.ok) throw new Error(`cannot revoke the token: HTTP ${response.status}`);
  };
  /**
   * Lists the images, revokes the token, and lists them again. Returns both image counts and the number of tokens used.
   */
  const listTwice = async (path: string): Promise<{ readonly images: number[]; readonly tokens: number }> => {
    const tokens = createKeystoneTokens({ clock: systemClock, read: () => readCredentials(path, {}) });
    const used = new Set<string>();
    const token = async (refused?: string): Promise<string> => {
      const given = await tokens.token(refused);
      used.add(given);
      return given;
    };
    const glance = createGlanceOrigin({ clock: systemClock, token }, { url: cloud.glance.url });
    try {
      const images: number[] = [];
      for (let i = 0; i < 2; i += 1) {
        images.push(await countOf(glance.listMetadata()));
        if (i === 0) await revoke(await tokens.token());
      }
      return { images, tokens: used.size };
    } finally {
      await glance.close();
      await tokens.close();
    }
  };

  beforeAll(async () => {
    dir = await mkdtemp(join(tmpdir(), 'quarry-keystone-'));
    // Disable the token cache, or Glance would keep accepting a token for minutes after it is revoked.
    const uncached = '[keystone_authtoken]\ntoken_cache_time = -1\n';
    cloud = await startCloud({ dir: join(dir, 'cloud'), glanceConfig: uncached });
    password = {
      OS_AUTH_URL: cloud.keystone.url,
      OS_USERNAME: 'nova',
      OS_PASSWORD: 'secret',
      OS_PROJECT_NAME: 'service',
    };
    await cloud.as(cloud.alice).createImage({ name: 'web-shelved', diskFormat: 'raw', bytes: new Uint8Array(1000) });
  });
  afterAll(async () => {
    await cloud.stop();
    await rm(dir, { recursive: true, force: true });
  });

  test('renews a token obtained with a password when Glance rejects it, and continues listing images', async () => {
    expect(await listTwice(await openrc(password))).toEqual({ images: [1, 1], tokens: 2 });
  });

  test('renews a token obtained with an application credential when Glance rejects it', async () => {
    const created = await cloud.keystone.call(
      cloud.nova,
      'POST',
      `/users/${cloud.nova.userId}/application_credentials`,
      {
        application_credential: { name: 'quarry' },
      },
    );
    const { id, secret } = (
      created as { readonly application_credential: { readonly id: string; readonly secret: string } }
    ).application_credential;
    const path = await openrc({
      OS_AUTH_URL: cloud.keystone.url,
      OS_APPLICATION_CREDENTIAL_ID: id,
      OS_APPLICATION_CREDENTIAL_SECRET: secret,
    });
    expect(await listTwice(path)).toEqual({ images: [1, 1], tokens: 2 });
  });

  test('authenticates a command with an openrc file and reads a private image', async () => {
    const origin = ['--origin', 'glance', '--origin-url', cloud.glance.url];
    const { out, err } = await runInProcess([
      'scan',
      '--json',
      ...origin,
      '--origin-credentials',
      await openrc(password),
    ]);
    expect(JSON.parse(out), err).toMatchObject({ images: [{ imageBytes: 1000 }] });
  });

  test('authenticates a command with one of the clouds in clouds.yaml and its password in secure.yaml', async () => {
    const auth = `{ auth_url: '${cloud.keystone.url}', username: nova, project_name: service }`;
    await writeFile(join(dir, 'clouds.yaml'), `clouds:\n  other: {}\n  test:\n    auth: ${auth}\n`);
    await writeFile(join(dir, 'secure.yaml'), 'clouds: { test: { auth: { password: secret } } }', { mode: 0o600 });
    const origin = ['--origin', 'glance', '--origin-url', cloud.glance.url];
    const credentials = ['--origin-credentials', join(dir, 'clouds.yaml'), '--os-cloud', 'test'];
    const { out, err } = await runInProcess(['scan', '--json', ...origin, ...credentials]);
    expect(JSON.parse(out), err).toMatchObject({ images: [{ imageBytes: 1000 }] });
  });

  test('reports an incorrect password as unauthorized without including the password in the error', async () => {
    const path = await openrc({ ...password, OS_PASSWORD: 'not-the-password' });
    const tokens = createKeystoneTokens({ clock: systemClock, read: () => readCredentials(path, {}) });
    const error = await tokens.token().catch((cause: unknown) => cause);
    await tokens.close();
    expect(error).toMatchObject({ code: 'ORIGIN_UNAUTHORIZED' });
    expect(JSON.stringify(error)).not.toContain('not-the-password');
  });
});

async function countOf(items: AsyncIterable<unknown>): Promise<number> {
  let count = 0;
  for await (const _ of items) count += 1;
  return count;
}
