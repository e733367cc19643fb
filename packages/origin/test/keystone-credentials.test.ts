import { chmod, mkdtemp, rm, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterAll, beforeAll, describe, expect, test } from 'vitest';
import { caFileOf, readCredentials } from '../src/index.ts';

const PASSWORD = "hunter2's $HOME";
const LINES = `# of the seeder
export OS_AUTH_URL="https://controller:5000"
OS_USERNAME=quarry
OS_PASSWORD='${PASSWORD}'
OS_PROJECT_NAME=service
`;

describe('credentials', () => {
  let directory: string;
  let path: string;
  beforeAll(async () => {
    directory = await mkdtemp(join(tmpdir(), 'quarry-credentials-'));
    path = join(directory, 'openrc');
  });
  afterAll(() => rm(directory, { recursive: true }));
  const write = (text: string): Promise<void> => writeFile(path, text, { mode: 0o600 });

  test('of an openrc file are read without a shell', async () => {
    await write(LINES);
    expect(await readCredentials(path, {})).toEqual({
      authUrl: 'https://controller:5000/v3',
      identity: {
        methods: ['password'],
        password: { user: { name: 'quarry', domain: { id: 'default' }, password: PASSWORD } },
      },
      scope: { project: { name: 'service', domain: { id: 'default' } } },
      who: 'user quarry',
    });
  });

  test('that others may read are refused', async () => {
    await write(LINES);
    await chmod(path, 0o640);
    await expect(readCredentials(path, {})).rejects.toMatchObject({ code: 'ORIGIN_BAD_CREDENTIALS' });
    await chmod(path, 0o600);
  });

  test('are read from a file that the openrc file sources, unless others may read the password there', async () => {
    await writeFile(join(directory, 'secret'), "OS_PASSWORD='other'\n", { mode: 0o600 });
    await writeFile(join(directory, 'names'), 'OS_USERNAME=seeder\n', { mode: 0o644 });
    await write(`${LINES}source ./missing\nsource ./names\n. ${directory}/secret\n`);
    const { identity } = await readCredentials(path, {});
    expect(identity).toMatchObject({ password: { user: { name: 'seeder', password: 'other' } } });
    await chmod(join(directory, 'secret'), 0o644);
    await expect(readCredentials(path, {})).rejects.toThrow(/secret.*other users may read it/);
  });

  test('are read from what Kolla writes', async () => {
    await write(`# Clear any old environment that may conflict.
for key in $( set | awk '{FS="="}  /^OS_/ {print $1}' ); do unset $key ; done
export OS_PROJECT_DOMAIN_NAME=Default
export OS_TENANT_NAME=admin
export OS_USERNAME=admin  # the operator's
export OS_PASSWORD=sec#ret # do not share
export OS_AUTH_URL=https://10.0.0.250:5000/v3
export OS_CACERT=${path}
`);
    const user = { name: 'admin', domain: { id: 'default' }, password: 'sec#ret' };
    expect(await readCredentials(path, {})).toMatchObject({
      authUrl: 'https://10.0.0.250:5000/v3',
      identity: { password: { user } },
      scope: { project: { name: 'admin' } },
    });
    expect(caFileOf(path, {})).toBe(path);
    expect(caFileOf('env', { OS_CACERT: '/not/on/this/host' })).toBeUndefined();
  });

  test.each([
    ['OS_DEFAULT_DOMAIN=d', { project: { name: 'service', domain: { id: 'd' } } }],
    ['OS_DOMAIN_NAME=d', { project: { name: 'service', domain: { name: 'd' } } }],
    ['OS_PROJECT_ID=p OS_AUTH_TYPE=password OS_APPLICATION_CREDENTIAL_SECRET=old', { project: { id: 'p' } }],
    ['OS_PROJECT_ID=p OS_APPLICATION_CREDENTIAL_ID=i OS_APPLICATION_CREDENTIAL_SECRET=s', { project: { id: 'p' } }],
    ['unset OS_PROJECT_NAME; OS_SYSTEM_SCOPE=all', { system: { all: true } }],
    ['unset OS_PROJECT_NAME; OS_DOMAIN_ID=d', { domain: { id: 'd' } }],
    ['unset OS_PROJECT_NAME; OS_TRUST_ID=t', { 'OS-TRUST:trust': { id: 't' } }],
  ])('with %s have the scope that the openstack command requests', async (line, scope) => {
    await write(LINES + line);
    expect((await readCredentials(path, {})).scope).toEqual(scope);
  });

  test.each([
    [`${LINES}OS_AUTH_TYPE=v3oidcpassword`, 'OS_AUTH_TYPE must be'],
    [`${LINES}OS_PASSWORD=$'hunter2'`, 'needs a shell'],
    ['OS_PASSWORD=x', 'OS_AUTH_URL is missing'],
    ['hunter2', 'OS_AUTH_URL is missing'],
    [`${LINES}OS_PASSWORD=$(cat hunter2)`, 'line 6 (OS_PASSWORD) needs a shell'],
    [`${LINES}read -sr OS_PASSWORD_INPUT\nexport OS_PASSWORD=$OS_PASSWORD_INPUT`, 'line 7 (OS_PASSWORD) needs a shell'],
    ['OS_AUTH_URL=http://c:5000/v2.0', 'Quarry needs v3'],
  ])('%j is refused with the reason, and without what it holds', async (text, reason) => {
    await write(text);
    const error = await readCredentials(path, {}).catch((cause: unknown) => cause);
    expect(String(error)).toContain(reason);
    expect(String(error)).not.toContain('hunter2');
  });
});
