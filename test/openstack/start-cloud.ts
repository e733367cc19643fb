import { join } from 'node:path';
import { createGlanceClient } from '../glance/glance-client.ts';
import type { GlanceClient } from '../glance/glance-client.ts';
import { startGlance } from '../glance/start-glance.ts';
import type { Glance } from '../glance/start-glance.ts';
import { createKeystoneClient } from './keystone-client.ts';
import type { Identity, KeystoneClient } from './keystone-client.ts';

/** A real Glance that asks a real Keystone about every token. */
export interface Cloud {
  /** Other test files use it at the same time: do not change its users, projects and roles. */
  readonly keystone: KeystoneClient & { readonly url: string };
  readonly glance: Glance;
  /** Member of project alpha. */
  readonly alice: Identity;
  /** Member of project beta. */
  readonly bob: Identity;
  /** Nova's own user, an administrator. */
  readonly nova: Identity;
  /** Glance itself, without Quarry, as one of them. */
  as(identity: Identity): GlanceClient;
  /** Starts Glance again where it was, after `glance.stop()`: same port, same images. */
  restartGlance(): Promise<void>;
  stop(): Promise<void>;
}

export interface StartCloudOptions {
  /** Made if missing; removing it afterwards is the caller's. */
  readonly dir: string;
  /** oslo.config text for Glance, read last. */
  readonly glanceConfig?: string;
}

export async function startCloud({ dir, glanceConfig = '' }: StartCloudOptions): Promise<Cloud> {
  const answer = await fetch(process.env.QUARRY_TEST_KEYSTONE ?? ''); // test/setup/shared-keystone.ts
  const url = await answer.text();
  if (!answer.ok) throw new Error(`Keystone did not start: ${url}`);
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

/** What Glance needs to know of its Keystone. */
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
