import { join } from 'node:path';
import { createGlanceClient } from './glance-client.ts';
import type { GlanceClient } from './glance-client.ts';
import { startGlance } from './start-glance.ts';
import type { Glance } from './start-glance.ts';
import { createKeystoneClient } from './keystone-client.ts';
import type { Identity, KeystoneClient } from './keystone-client.ts';

/** A real Glance that validates every token with a real Keystone. */
export interface Cloud {
  /** Shared with test files that run concurrently. Do not modify its users, projects or roles. */
  readonly keystone: KeystoneClient & { readonly url: string };
  readonly glance: Glance;
  /** Member of project alpha. */
  readonly alice: Identity;
  /** Member of project beta. */
  readonly bob: Identity;
  /** Nova's service user, which has the admin role. */
  readonly nova: Identity;
  /** Returns a client that connects directly to Glance as `identity`, bypassing Quarry. */
  as(identity: Identity): GlanceClient;
  /** Starts Glance again after `glance.stop()`, with the same port and images. */
  restartGlance(): Promise<void>;
  stop(): Promise<void>;
}

export interface StartCloudOptions {
  /** Created if missing. The caller must delete it afterwards. */
  readonly dir: string;
  /** oslo.config text that overrides Glance's default configuration. */
  readonly glanceConfig?: string;
}

export async function startCloud({ dir, glanceConfig = '' }: StartCloudOptions): Promise<Cloud> {
  const response = await fetch(process.env.QUARRY_TEST_KEYSTONE ?? ''); // see test/setup/shared-keystone.ts
  const url = await response.text();
  if (!response.ok) throw new Error(`Keystone did not start: ${url}`);
  const keystone = { url, ...createKeystoneClient(url) };
  const glanceDir = join(dir, 'glance');
  const extraConfig = withKeystone(keystone.url) + glanceConfig;
  const [alice, bob, nova] = await Promise.all([
    keystone.logIn('alice', 'alpha'),
    keystone.logIn('bob', 'beta'),
    keystone.logIn('nova', 'service'),
  ]);
  let glance = await startGlance({ dir: glanceDir, extraConfig });
  return {
    keystone,
    get glance() {
      return glance;
    },
    alice,
    bob,
    nova,
    as: ({ token }) => createGlanceClient(glance.url, token),
    async restartGlance() {
      glance = await startGlance({ dir: glanceDir, extraConfig, port: Number(new URL(glance.url).port) });
    },
    stop: () => glance.stop(),
  };
}

/** Returns the Glance configuration for authenticating with the Keystone at `url`. */
function withKeystone(url: string): string {
  return `[paste_deploy]
flavor = keystone
[keystone_authtoken]
www_authenticate_uri = ${url}
auth_url = ${url}
auth_type = password
username = glance
password = secret
project_name = service
user_domain_name = Default
project_domain_name = Default
service_token_roles_required = true
`;
}
