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
  ['mac.yaml', withPassword('007').replaceAll('\n', '\r')],
  ['hyphens.yml', withPassword('007').replaceAll('_', '-')],
  ['merged', `shared: &shared { password: '007' }\n${HORIZON.replace('auth:\n', 'auth:\n      <<: *shared\n')}`],
  ['outside-auth', `${HORIZON}    password: 007\n`],
] as const)('reads the only cloud in %s, and keeps values that look like numbers', async ([name, text]) => {
  expect(await readCredentials(await write(name, text), {})).toEqual(credentialsWith('007'));
});

test.for(['utf16le', 'latin1'] as const)('names the encoding as the problem with a file in %s', async (encoding) => {
  const path = await write('clouds.yaml', '');
  await writeFile(path, withPassword('pässword'), encoding);
  await expect(readCredentials(path, {})).rejects.toThrow('not UTF-8');
});

test('names a no-break space that was copied from a web page', async () => {
  const path = await write('clouds.yaml', withPassword('007').replaceAll('  ', '\u00A0 '));
  await expect(readCredentials(path, {})).rejects.toThrow('line 3 has a no-break space');
});

const REGIONS = `clouds:
  openstack:
    auth: { auth_url: 'https://{region_name}/v3', application_credential_id: id }
    region_name: ignored
    regions:
      - name: west
        values: { auth: { application_credential_secret: west } }
      - name: east
        values: { auth: { auth_url: 'https://elsewhere', application-credential-secret: east } }
      - north
`;

test('applies the values of the first region, or of the one in OS_REGION_NAME', async () => {
  const path = await write('clouds.yaml', REGIONS);
  const expected = (authUrl: string, secret: string): object => ({
    authUrl,
    identity: { application_credential: { id: 'id', secret } },
  });
  expect(await readCredentials(path, {})).toMatchObject(expected('https://west/v3', 'west'));
  expect(await readCredentials(path, { OS_REGION_NAME: 'east' })).toMatchObject(
    expected('https://elsewhere/v3', 'east'),
  );
  await expect(readCredentials(path, { OS_REGION_NAME: 'north' })).rejects.toThrow(
    'auth.application_credential_secret is missing',
  );
  await expect(readCredentials(path, { OS_REGION_NAME: 'East' })).rejects.toThrow('one of west, east, north');
  await chmod(path, 0o644);
  await expect(readCredentials(path, {})).rejects.toThrow('accessible to other users');
});

test.for(['regions: [west, east]', 'region_name: [west, east]', 'region_name: west,east', 'profile: ours'])(
  'takes the first region from "%s"',
  async (line) => {
    await write('clouds-public.yaml', 'public-clouds: { ours: { regions: [west, east] } }');
    const text = withPassword('x').replace('controller', '{region_name}').replace('region_name: "RegionOne"', line);
    expect(await readCredentials(await write('clouds.yaml', text), {})).toMatchObject({
      authUrl: 'https://west:5000/v3',
    });
  },
);

test.for([
  ['cacert: ~/ca.pem', 'ca.pem'],
  ['verify: DIRECTORY/ca.pem', 'ca.pem'],
  ['verify: DIRECTORY/other.pem\n    cacert: DIRECTORY/ca.pem', 'ca.pem'],
  ['verify: True\n    cacert: DIRECTORY/ca.pem', 'ca.pem'],
  ['cacert: ~/ca.pem\n    regions: [{ name: a, values: { cacert: ~/other.pem } }]', 'other.pem'],
  ['verify: true', undefined],
] as const)('finds the CA file in %j', async ([lines, name]) => {
  for (const file of ['ca.pem', 'other.pem']) await write(file, '');
  const path = await write('clouds.yaml', `${HORIZON}    ${lines.replaceAll('DIRECTORY', directory)}\n`);
  expect(caFileOf(path, { HOME: directory })).toBe(name && join(directory, name));
});

test('reads many clouds that share an anchor, but refuses aliases that grow exponentially', async () => {
  const base = withPassword('007').replace('openstack:', 'openstack: &c0');
  const withClouds = (cloud: (index: number) => string): Promise<string> =>
    write(
      'clouds.yaml',
      base + Array.from({ length: 150 }, (_, index) => `  c${index + 1}: ${cloud(index)}\n`).join(''),
    );
  expect(await readCredentials(await withClouds(() => '{ <<: *c0 }'), {}, 'c7')).toEqual(credentialsWith('007'));
  const doubling = await withClouds((index) => `&c${index + 1} { <<: [*c${index}, *c${index}] }`);
  await expect(readCredentials(doubling, {}, 'c7')).rejects.toThrow('too many YAML aliases');
});

test.for([
  [
    'OS_APPLICATION_CREDENTIAL_ID = id\nOS_APPLICATION_CREDENTIAL_SECRET = x',
    'Write line 2 as OS_APPLICATION_CREDENTIAL_ID=',
  ],
  ['OS_USERNAME=quarry\nexport OS_PASSWORD= x\nOS_PROJECT_ID=1', 'Write line 3 as OS_PASSWORD='],
  ['OS_USERNAME=quarry\nOS_PASSWORD=x\nOS_PROJECT_NAME=Image cache', 'Write line 4 as OS_PROJECT_NAME='],
  ['id="id"\nsecret="x"', 'set OS_APPLICATION_CREDENTIAL_ID and OS_APPLICATION_CREDENTIAL_SECRET'],
  ['OS_APPLICATION_CREDENTIAL_ID=id\nOS_APPLICATION_CREDENTIAL_SECRET=', 'OS_APPLICATION_CREDENTIAL_SECRET is missing'],
  ['OS_APPLICATION_CREDENTIAL_ID=\nOS_APPLICATION_CREDENTIAL_SECRET=x', 'OS_APPLICATION_CREDENTIAL_ID is missing'],
] as const)('names the mistake in the openrc file %j', async ([lines, message]) => {
  const path = await write('openrc', `\uFEFFOS_AUTH_URL=https://controller\n${lines}\n`);
  await expect(readCredentials(path, {})).rejects.toThrow(message);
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
