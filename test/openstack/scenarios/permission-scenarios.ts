import type { Identity } from '@quarry/rig/openstack';
import type { Scenario } from './scenario.ts';
import { json, large, octets, patch, withImage } from './with-image.ts';

const nobody: Identity = { userId: '', projectId: '', token: 'nobody' };

export const permissionScenarios: readonly Scenario[] = [
  {
    title: "rejects a missing token, an invalid token and another project's token, in every error format",
    statuses:
      '200 401 401 401 401 401 401 401 401 401 401 401 401 401 401 401 404 404 404 404 404 404 404 404 404 404 404 404 404 200 400 401 401 401 401 401 401 404 404 404',
    async run(context) {
      await withImage(context, large, async (file, image) => {
        await context.call('GET', file, context.alice); // lets Quarry cache the image
        for (const as of [undefined, context.bob]) {
          for (const accept of ['*/*', 'application/json', 'text/plain', 'text/html', 'image/png']) {
            for (const path of [image, file]) await context.call('GET', path, as, { headers: { accept } });
          }
          await context.call('GET', file, as, { headers: { range: 'bytes=0-9' } });
          await context.call('GET', file, as, { headers: { range: `bytes=${large.length}-` } });
          await context.call('PATCH', image, as, { headers: patch, body: '[]' });
          await context.call('GET', '/v2/images', as);
          await context.call('POST', '/v2/images', as, { headers: json, body: '{"name":1}' });
        }
        // Send few requests with an invalid token, because Keystone takes a third of a second to reject each one.
        for (const as of [undefined, nobody, context.bob]) {
          await context.call('GET', file, as);
          await context.call('PUT', file, as, { headers: octets, body: 'granite' });
          await context.call('DELETE', image, as);
        }
      });
    },
  },
  {
    title: 'gives another project access to an image only while the image is shared with it',
    statuses: '404 200 409 200 200 200 200 200 206 403 403 200 204 404 200',
    async run(context) {
      const { alice, bob } = context;
      await withImage(
        context,
        large,
        async (file, image) => {
          const members = `${image}/members`;
          const member = `${members}/${bob.projectId}`;
          const body = JSON.stringify({ member: bob.projectId });
          await context.call('GET', file, bob);
          await context.call('POST', members, alice, { headers: json, body });
          await context.call('POST', members, alice, { headers: json, body });
          await context.call('GET', file, bob);
          await context.call('GET', member, bob);
          await context.call('PUT', member, bob, { headers: json, body: '{"status":"accepted"}' });
          await context.call('GET', image, bob);
          await context.call('GET', file, bob);
          await context.call('GET', file, bob, { headers: { range: 'bytes=5-9' } });
          await context.call('DELETE', image, bob);
          await context.call('PUT', file, bob, { headers: octets, body: 'granite' });
          await context.call('GET', members, alice);
          await context.call('DELETE', member, alice);
          await context.call('GET', file, bob);
          await context.call('GET', file, alice);
        },
        'shared',
      );
    },
  },
  {
    title: 'enforces permissions on deactivated, reactivated, public and protected images',
    statuses: '200 204 403 403 403 403 200 200 204 200 200 200 403 200 403 200 204 404 404 404 404',
    async run(context) {
      const { alice, admin, bob } = context;
      await withImage(context, large, async (file, image) => {
        await context.call('GET', file, alice);
        await context.call('POST', `${image}/actions/deactivate`, alice);
        for (const accept of ['*/*', 'application/json']) {
          await context.call('GET', file, alice, { headers: { accept } });
          await context.call('GET', file, alice, { headers: { accept, range: 'bytes=0-9' } });
        }
        await context.call('GET', image, alice);
        await context.call('GET', file, admin);
        await context.call('POST', `${image}/actions/reactivate`, admin);
        await context.call('GET', file, alice);
        const replace = (path: string, value: unknown): string => JSON.stringify([{ op: 'replace', path, value }]);
        await context.call('PATCH', image, admin, { headers: patch, body: replace('/visibility', 'public') });
        await context.call('GET', file, bob);
        await context.call('DELETE', image, bob);
        await context.call('PATCH', image, alice, { headers: patch, body: replace('/protected', true) });
        await context.call('DELETE', image, alice);
        await context.call('PATCH', image, alice, { headers: patch, body: replace('/protected', false) });
        await context.call('DELETE', image, alice);
        await context.call('DELETE', image, alice);
        await context.call('GET', image, alice);
        await context.call('GET', file, alice);
        await context.call('GET', file, bob);
      });
    },
  },
];
