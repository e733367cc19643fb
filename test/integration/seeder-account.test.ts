// Runs a real Glance with the policy in the installation guide, and with keystonemiddleware's default settings.
import { readFileSync } from 'node:fs';
import { writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { createCluster, type Cluster } from '@quarry/rig';
import { startCloud, type Cloud } from '@quarry/rig/openstack';
import type { HealthSummary } from '@quarry/summaries';
import { afterAll, beforeAll, describe, expect, test } from 'vitest';
import { describeWithOpenStack } from '../openstack/describe-with-openstack.ts';

const guide = readFileSync(new URL('../../docs/install.md', import.meta.url), 'utf8');
const [, POLICY = ''] = /^```yaml\n(.*?)^```/ms.exec(guide) ?? [];
const [, ACCESS_RULES = ''] = /--access-rules '(.*)'/.exec(guide) ?? [];
/** Leaves it to the access rule to reject writes. */
const ADMIN_POLICY = 'context_is_admin: role:admin or role:quarry\ntasks_api_access: rule:context_is_admin\n';

const DATA = new TextEncoder().encode('tenant data');
const VISIBILITIES = ['private', 'shared', 'community', 'public'] as const;
type Images = Record<(typeof VISIBILITIES)[number] | 'deactivated' | 'queued' | 'staged', string>;
type Call = readonly [method: string, path: string, body?: unknown];
type Token = { readonly token: string; readonly serviceToken?: string | undefined };

function writesTo({ private: active, shared, deactivated, queued, staged }: Images, member: string): Call[] {
  const patch = (id: string, op: string, path: string, value?: unknown): Call => [
    'PATCH',
    `images/${id}`,
    [{ op, path, value }],
  ];
  return [
    ['POST', 'images', { name: 'planted' }],
    patch(active, 'replace', '/name', 'changed'),
    patch(active, 'replace', '/owner', member),
    patch(active, 'replace', '/visibility', 'public'),
    patch(active, 'replace', '/visibility', 'community'),
    patch(active, 'remove', '/user'),
    patch(active, 'remove', '/locations/0'),
    patch(queued, 'add', '/locations/-', { url: 'http://127.0.0.1:1/', metadata: {} }),
    ['PUT', `images/${active}/tags/planted`],
    ['DELETE', `images/${active}/tags/kept`],
    ['POST', `images/${active}/actions/deactivate`],
    ['POST', `images/${deactivated}/actions/reactivate`],
    ['POST', `images/${shared}/members`, { member: 'planted' }],
    ['PUT', `images/${shared}/members/${member}`, { status: 'rejected' }],
    ['DELETE', `images/${shared}/members/${member}`],
    ['PUT', `images/${active}/file`, DATA],
    ['PUT', `images/${queued}/file`, DATA],
    ['PUT', `images/${queued}/stage`, DATA],
    ['PUT', `images/${staged}/stage`, DATA],
    ['POST', `images/${staged}/import`, { method: { name: 'glance-direct' } }],
    ['POST', 'tasks', { type: 'import', input: {} }],
    ['POST', 'metadefs/namespaces', { namespace: 'planted' }],
    ['PUT', `cache/${active}`],
    ['DELETE', 'cache'],
    ['DELETE', `images/${active}`],
  ];
}

describeWithOpenStack("the seeder's account", () => {
  describe.for([false, true])('with enforce_new_defaults = %s', (isNew) => {
    let cluster: Cluster;
    let cloud: Cloud;
    let images: Images;
    /** Tokens of the seeder's user: from its credential, and from its password with and without a project. */
    let seeder: Record<'credential' | 'scoped' | 'unscoped', string>;
    let others: Token[];

    const send = async ({ token, serviceToken }: Token, ...[method, path, body]: Call) => {
      const jsonType = method === 'PATCH' ? 'openstack-images-v2.1-json-patch' : 'json';
      const response = await fetch(`${cloud.glance.url}/v2/${path}`, {
        method,
        headers: {
          'x-auth-token': token,
          'content-type': `application/${body === DATA ? 'octet-stream' : jsonType}`,
          ...(serviceToken !== undefined && { 'x-service-token': serviceToken }),
        },
        body: body === DATA ? DATA : (JSON.stringify(body) ?? null),
      });
      return { status: response.status, text: await response.text() };
    };
    const contents = () =>
      Promise.all(
        ['images?visibility=all', `images/${images.shared}/members`, 'tasks', 'metadefs/namespaces'].map((path) =>
          send(cloud.nova, 'GET', path),
        ),
      );
    const usePolicy = async (policy: string): Promise<void> => {
      await cloud.glance.stop();
      await writeFile(join(cluster.root, 'glance/etc/policy.d/quarry.yaml'), policy);
      await cloud.restartGlance();
    };
    const doctor = async () => {
      const origin = ['--origin', 'glance', '--origin-url', cloud.glance.url];
      const flags = [...origin, '--origin-credentials', join(cluster.root, 'openrc')];
      const daemon = await cluster.startSeeder([], flags);
      const policy = ['--glance-config', join(cluster.root, 'glance/etc')];
      const { out } = await cluster.run('doctor', '--quick', '--json', '--data', daemon.directory, ...policy);
      await daemon.kill('SIGTERM');
      const { findings } = JSON.parse(out) as HealthSummary;
      const ofAccount = findings.filter(({ check }) => ['account', 'read-only', 'glance-policy'].includes(check));
      return ofAccount.map(({ level, message }) => `${level}: ${message}`);
    };
    /** Returns the responses to other users' reads, and to an upload that conflicts if they may send it. */
    const accessOfOthers = () => {
      const calls = VISIBILITIES.flatMap((name): Call[] => [
        ['GET', `images/${images[name]}`],
        ['GET', `images/${images[name]}/file`],
        ['PUT', `images/${images[name]}/file`, DATA],
      ]);
      calls.push(['GET', 'images'], ['GET', 'metadefs/namespaces']);
      return Promise.all(others.map((user) => Promise.all(calls.map((call) => send(user, ...call)))));
    };

    async function createAccounts(): Promise<string> {
      const { keystone, nova, alice, bob } = cloud;
      const create = async (kind: string, fields: { name: string; password?: string }): Promise<string> => {
        const created = await keystone.call(nova, 'POST', `/${kind}s`, { [kind]: fields });
        return (created as Record<string, { id: string }>)[kind]?.id ?? '';
      };
      const ensure = async (kind: string, fields: { name: string }): Promise<string> => {
        type Found = Record<string, { id: string }[]>;
        const found = ((await keystone.call(nova, 'GET', `/${kind}s?name=${fields.name}`)) as Found)[`${kind}s`]?.[0];
        return found?.id ?? (await create(kind, fields));
      };
      const addUser = async (name: string, role: string, project: string) => {
        const [userId, projectId, roleId] = [
          await create('user', { name, password: 'secret' }),
          await ensure('project', { name: project }),
          await ensure('role', { name: role }),
        ];
        await keystone.call(nova, 'PUT', `/projects/${projectId}/users/${userId}/roles/${roleId}`);
        return await keystone.logIn(name, project);
      };
      const logIn = async (method: string, details: object): Promise<string> => {
        const response = await fetch(`${keystone.url}/auth/tokens`, {
          method: 'POST',
          headers: { 'content-type': 'application/json' },
          body: JSON.stringify({ auth: { identity: { methods: [method], [method]: details } } }),
        });
        expect(response.status, await response.text()).toBe(201);
        return response.headers.get('x-subject-token') ?? '';
      };
      others = [nova, alice, bob, await addUser('rita', 'reader', 'alpha'), await addUser('otto', 'other', 'alpha')];
      const user = await addUser('quarry', 'quarry', 'quarry');
      const created = await keystone.call(user, 'POST', `/users/${user.userId}/application_credentials`, {
        application_credential: { name: 'quarry', access_rules: JSON.parse(ACCESS_RULES) as unknown },
      });
      const { id, secret } = (created as { application_credential: Record<string, string> }).application_credential;
      const openrc = `OS_AUTH_URL=${keystone.url}\nOS_APPLICATION_CREDENTIAL_ID=${id}\nOS_APPLICATION_CREDENTIAL_SECRET=${secret}\n`;
      await writeFile(join(cluster.root, 'openrc'), openrc, { mode: 0o600 });
      seeder = {
        credential: await logIn('application_credential', { id, secret }),
        scoped: user.token,
        unscoped: await logIn('password', { user: { id: user.userId, password: 'secret' } }),
      };
      return user.userId;
    }

    /** The property `user` imitates the request context, which is what the policy's `context_is_admin` looks for. */
    async function createImages(user: string): Promise<Images> {
      const create = async (visibility: string, hasData = true): Promise<string> => {
        const more = { visibility, user, owner: cloud.alice.projectId };
        const image = { name: visibility, diskFormat: 'raw', more, ...(hasData && { bytes: DATA }) } as const;
        return (await cloud.as(cloud.nova).createImage(image)).id;
      };
      const created = {
        private: await create('private'),
        shared: await create('shared'),
        community: await create('community'),
        public: await create('public'),
        deactivated: await create('private'),
        queued: await create('private', false),
        staged: await create('private', false),
      };
      const calls: Call[] = [
        ['PUT', `images/${created.private}/tags/kept`],
        ['POST', `images/${created.shared}/members`, { member: cloud.bob.projectId }],
        ['POST', `images/${created.deactivated}/actions/deactivate`],
        ['PUT', `images/${created.staged}/stage`, DATA],
      ];
      for (const call of calls) expect((await send(cloud.alice, ...call)).status).toBeLessThan(300);
      return created;
    }

    let withoutPolicy: Awaited<ReturnType<typeof accessOfOthers>>;
    beforeAll(async () => {
      cluster = await createCluster({ daemons: 'in-process' });
      const glanceConfig = `[DEFAULT]
enforce_secure_rbac = ${isNew}
enabled_import_methods = [glance-direct]
show_multiple_locations = true
[oslo_policy]
enforce_new_defaults = ${isNew}
[keystone_authtoken]
service_type = image
service_token_roles_required = false
`;
      cloud = await startCloud({ dir: cluster.root, glanceConfig });
      images = await createImages(await createAccounts());
      withoutPolicy = await accessOfOthers();
      await usePolicy(POLICY);
    });
    afterAll(async () => {
      await cloud.stop();
      await cluster.stop();
    });

    test("lists and downloads all of another project's images", async () => {
      const token = { token: seeder.credential };
      const { text } = await send(token, 'GET', 'images?visibility=all');
      for (const id of Object.values(images)) expect(text).toContain(id);
      for (const name of VISIBILITIES)
        expect(await send(token, 'GET', `images/${images[name]}/file`)).toEqual({ status: 200, text: 'tenant data' });
    });

    test.for(['credential', 'scoped', 'unscoped'] as const)('cannot write with its %s token', async (kind) => {
      const before = await contents();
      const token = seeder[kind];
      for (const serviceToken of kind === 'credential' ? [undefined, token, 'invalid'] : [undefined]) {
        for (const call of writesTo(images, cloud.bob.projectId)) {
          const { status } = await send({ token, serviceToken }, ...call);
          expect([401, 403, 404], `${call[0]} ${call[1]}`).toContain(status);
        }
        // When its policy refuses an upload, Glance resets an image that is receiving data to "queued".
        const { status } = await send({ token, serviceToken }, 'PUT', `images/${images.staged}/file`, DATA);
        expect([401, 404, 409]).toContain(status);
      }
      expect(await contents()).toEqual(before);
    });

    test('leaves the access of administrators, members, readers and other roles unchanged', async () => {
      expect(await accessOfOthers()).toEqual(withoutPolicy);
    });

    test('passes "quarry doctor"', async () => {
      expect(await doctor()).toEqual([
        "ok: the seeder's account sees the images of all projects",
        "ok: Glance does not let the seeder's account create images or modify their metadata",
        expect.stringMatching(/^ok: the policy .* denies deletion and all other writes/),
      ]);
    });

    test.for(
      isNew
        ? [
            ['modify images', `${POLICY}modify_image: role:quarry`],
            ['delete_image', `${POLICY}delete_image: ""`],
          ]
        : [
            ['delete any project', ADMIN_POLICY],
            ['create images', POLICY.replace(/^default:.*/m, '')],
          ],
    )('fails "quarry doctor", which changes nothing, if it can %s', async ([ability = '', policy = '']) => {
      await usePolicy(policy);
      const before = await contents();
      expect(await doctor()).toContainEqual(expect.stringMatching(`^error: .*not read-only.*${ability}`));
      expect(await contents()).toEqual(before);
    });
  });
});
