import { randomBytes } from 'node:crypto';
import { mkdir, writeFile } from 'node:fs/promises';
import { join } from 'node:path';

export interface KeystoneLayout {
  readonly database: string;
  readonly configDir: string;
  /** Command-line arguments for keystone-manage. */
  readonly configArguments: readonly string[];
}

/**
 * Configures Keystone with SQLite and Fernet tokens. The catalog is a file, so the database does not depend on the
 * port.
 */
export async function writeKeystoneConfig(dir: string, port: number): Promise<KeystoneLayout> {
  const at = (...names: string[]): string => join(dir, ...names);
  await mkdir(at('etc', 'conf.d'), { recursive: true });
  // Keystone rejects key directories that other users can read.
  for (const name of ['fernet', 'credential']) {
    await mkdir(at(name), { recursive: true, mode: 0o700 });
    await writeFile(at(name, '0'), `${randomBytes(32).toString('base64url')}=`, { mode: 0o600 });
  }
  const url = `http://127.0.0.1:${port}`;
  const sections: Record<string, Record<string, string | number>> = {
    DEFAULT: { use_stderr: 'true', public_endpoint: `${url}/` },
    database: { connection: `sqlite:///${at('keystone.sqlite')}` },
    // A long run of the oracle test outlasts the default token lifetime of one hour.
    token: { provider: 'fernet', expiration: '86400' },
    fernet_tokens: { key_repository: at('fernet') },
    fernet_receipts: { key_repository: at('fernet') },
    credential: { key_repository: at('credential') },
    cache: { enabled: 'true', backend: 'dogpile.cache.memory' },
    // Use an empty policy, because the one in /etc/keystone makes each request take a second.
    oslo_policy: { policy_file: at('etc', 'policy.yaml'), policy_dirs: at('etc', 'conf.d') },
    catalog: { driver: 'templated', template_file: at('etc', 'catalog.templates') },
    identity: { password_hash_rounds: 4 }, // bcrypt's minimum, enough for test passwords
  };
  const lines = Object.entries(sections).flatMap(([section, options]) => [
    `[${section}]`,
    ...Object.entries(options).map(([name, value]) => `${name} = ${value}`),
  ]);
  const catalog = ['public', 'internal', 'admin'].map((kind) => `catalog.RegionOne.identity.${kind}URL = ${url}/v3`);
  // Glance accepts a credential with access rules only if the catalog lists its service type.
  catalog.push('catalog.RegionOne.image.name = glance');
  await writeFile(
    at('etc', 'catalog.templates'),
    `${[...catalog, 'catalog.RegionOne.identity.name = keystone'].join('\n')}\n`,
  );
  await writeFile(at('etc', 'policy.yaml'), '');
  await writeFile(at('etc', 'keystone.conf'), `${lines.join('\n')}\n`);
  return {
    database: at('keystone.sqlite'),
    configDir: at('etc'),
    // Pass an empty directory so that /etc/keystone/keystone.conf.d is not read.
    configArguments: ['--config-file', at('etc', 'keystone.conf'), '--config-dir', at('etc', 'conf.d')],
  };
}
