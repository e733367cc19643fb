import { chmod, mkdir, mkdtemp, rm, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { dirname, join } from 'node:path';
import { afterEach, beforeEach, expect, test } from 'vitest';
import { caFileOf, readCredentials } from '../src/index.ts';

/** As Horizon writes it, which is without a password. */
const HORIZON = `# A comment
clouds:
  openstack:
    auth:
      auth_url: https://controller:5000
      username: "quarry"
      project_id: 0123
      project_name: "service"
      user_domain_name: "Default"
    region_name: "RegionOne"
    identity_api_version: 3
`;
const withPassword = (password: string): string => HORIZON.replace('auth:\n', `auth:\n      password: ${password}\n`);
const credentialsWith = (password: string): object => ({
  authUrl: 'https://controller:5000/v3',
  identity: { methods: ['password'], password: { user: { name: 'quarry', domain: { name: 'Default' }, password } } },
  scope: { project: { id: '0123' } },
  who: 'user quarry',
});

let directory: string;
beforeEach(async () => {
  directory = await mkdtemp(join(tmpdir(), 'quarry-clouds-'));
});
afterEach(() => rm(directory, { recursive: true }));

async function write(name: string, text: string, mode = 0o600): Promise<string> {
  const path = join(directory, name);
  await mkdir(dirname(path), { recursive: true });
  await writeFile(path, text);
  await chmod(path, mode);
  return path;
}

test.for([
  ['clouds.yaml', withPassword('007')],
  ['openrc', `\uFEFF---\n${withPassword('007')}`.replaceAll('\n', '\r\n')],
  ['hyphens.yml', withPassword('007').replaceAll('_', '-')],
  ['merged', `shared: &shared { password: '007' }\n${HORIZON.replace('auth:\n', 'auth:\n      <<: *shared\n')}`],
  ['outside-auth', `${HORIZON}    password: 007\n`],
] as const)('reads the only cloud in %s, and keeps values that look like numbers', async ([name, text]) => {
  expect(await readCredentials(await write(name, text), {})).toEqual(credentialsWith('007'));
});

test('names the encoding as the problem with a UTF-16 file', async () => {
  const path = await write('clouds.yaml', '');
  await writeFile(path, `\uFEFF${withPassword('007')}`, 'utf16le');
  await expect(readCredentials(path, {})).rejects.toThrow('not UTF-8');
});

test('reads an application credential and its CA from JSON, with a profile from clouds-public.yaml', async () => {
  const cacert = await write('ca.pem', '');
  const auth = { application_credential_id: 'id', application_credential_secret: 'secret' };
  const cloud = { profile: 'ours', region_name: 'west', auth_type: 'v3applicationcredential', auth, cacert };
  await write(
    'clouds-public.yaml',
    "public-clouds: { ours: { auth: { auth_url: 'https://{region_name}/v3' } } }",
    0o644,
  );
  const path = await write('credentials', JSON.stringify({ clouds: { cloud } }));
  expect(await readCredentials(path, {})).toMatchObject({
    authUrl: 'https://west/v3',
    identity: { application_credential: { id: 'id', secret: 'secret' } },
  });
  expect(caFileOf(path, {})).toBe(cacert);
});

test('takes a missing password from secure.yaml or OS_PASSWORD, and requires only secrets to be private', async () => {
  const path = await write('clouds.yaml', HORIZON, 0o644);
  await expect(readCredentials(path, {})).rejects.toThrow('(cloud "openstack"): auth.password is missing');
  expect(await readCredentials(path, { OS_PASSWORD: 'typed' })).toEqual(credentialsWith('typed'));
  const secure = 'clouds: { openstack: { auth: { password: secure } } }';
  const OS_CLIENT_SECURE_FILE = await write('elsewhere/secrets', secure);
  expect(await readCredentials(path, { OS_CLIENT_SECURE_FILE })).toEqual(credentialsWith('secure'));
  await write('secure.yaml', secure, 0o640);
  await expect(readCredentials(path, {})).rejects.toThrow('secure.yaml: the file is accessible to other users');
  await write('secure.yaml', secure);
  await write('clouds.yaml', withPassword('overridden'));
  expect(await readCredentials(path, {})).toEqual(credentialsWith('secure'));
  await chmod(path, 0o644);
  await expect(readCredentials(path, {})).rejects.toThrow('clouds.yaml: the file is accessible to other users');
});

test('selects one of several clouds by name, and never guesses', async () => {
  const path = await write('clouds.yaml', `${withPassword('one')}  admin: {}\n`);
  await expect(readCredentials(path, {})).rejects.toThrow(/several clouds.* OS_CLOUD to one of openstack, admin/);
  await expect(readCredentials(path, { OS_CLOUD: 'typo' })).rejects.toThrow('no cloud named "typo"');
  expect(await readCredentials(path, { OS_CLOUD: 'openstack' })).toEqual(credentialsWith('one'));
  expect(await readCredentials(path, { OS_CLOUD: 'admin' }, 'openstack')).toEqual(credentialsWith('one'));
});

test('finds clouds.yaml if the environment or an openrc file names a cloud but no Keystone URL', async () => {
  await write('.config/openstack/clouds.yaml', withPassword('home'));
  const named = { HOME: directory, OS_CLOUD: 'openstack' };
  expect(await readCredentials('env', named)).toEqual(credentialsWith('home'));
  const openrc = await write('openrc', 'export OS_CLOUD=openstack\n');
  expect(await readCredentials(openrc, { HOME: directory })).toEqual(credentialsWith('home'));
  const OS_CLIENT_CONFIG_FILE = await write('other', withPassword('other'));
  expect(await readCredentials('env', { ...named, OS_CLIENT_CONFIG_FILE })).toEqual(credentialsWith('other'));
  await expect(readCredentials('env', { ...named, OS_AUTH_URL: 'https://a' })).rejects.toThrow(
    'OS_USERNAME is missing',
  );
});

test.for(['hunter2: x', '*hunter2', '!hunter2', '"hunter2', '{hunter2}', '@hunter2'])(
  'asks for quotes around the password %s without revealing it',
  async (password) => {
    const error = await readCredentials(await write('clouds.yaml', withPassword(password)), {}).catch((cause) => cause);
    expect(error).toMatchObject({ code: 'ORIGIN_BAD_CREDENTIALS', message: expect.stringContaining('single quotes') });
    expect([error.message, error.cause, JSON.stringify(error)].join()).not.toContain('hunter2');
  },
);
