import { join } from 'node:path';
import { createGlanceClient } from './glance-client.ts';
import type { GlanceClient } from './glance-client.ts';
import { startGlance } from './start-glance.ts';
import type { Glance } from './start-glance.ts';
import { startKeystone } from './start-keystone.ts';
import type { Identity, KeystoneClient } from './keystone-client.ts';

/** A real Glance that validates every token with a real Keystone. */
export interface Cloud {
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
  const keystone = await startKeystone(join(dir, 'keystone'));
  const glanceDir = join(dir, 'glance');
  const extraConfig = withKeystone(keystone.url) + glanceConfig;
  const [alice, bob, nova, first] = await Promise.all([
    keystone.logIn('alice', 'alpha'),
    keystone.logIn('bob', 'beta'),
    keystone.logIn('nova', 'service'),
    startGlance({ dir: glanceDir, extraConfig }),
  ]).catch(async (error: unknown) => {
    await keystone.stop();
    throw error;
  });
  let glance = first;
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
    async stop() {
      await Promise.all([glance.stop(), keystone.stop()]);
    },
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
