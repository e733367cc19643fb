import { createHash } from 'node:crypto';
import { readFile, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { makeBytes } from './make-bytes.ts';
import type { Scenario, ScenarioContext } from './scenario.ts';

// Larger than the gateway's `minImageBytes`, below which downloads are always forwarded to Glance.
const base = makeBytes('base', 1_500_000);
const UNKNOWN = '00000000-0000-4000-8000-000000000000';
const INSTANCE = '11111111-0000-4000-8000-000000000000';

async function makeImage(context: ScenarioContext, visibility = 'private'): Promise<string> {
  const image = { name: 'base', diskFormat: 'raw', bytes: base, more: { visibility } } as const;
  return (await context.direct(context.alice).createImage(image)).id;
}

/** Throws unless the file at `path` contains exactly `bytes`. */
async function sameFile(path: string, bytes: Uint8Array): Promise<void> {
  const found = createHash('sha256')
    .update(await readFile(path))
    .digest('hex');
  if (found !== createHash('sha256').update(bytes).digest('hex'))
    throw new Error(`${path} does not contain the expected data`);
}

export const novaScenarios: readonly Scenario[] = [
  {
    title: 'lets Nova download the same image twice',
    statuses: '200 200 200 200',
    async run(context) {
      const id = await makeImage(context);
      const path = join(context.dir, 'downloaded');
      for (let i = 0; i < 2; i += 1) {
        await context.nova(context.alice).download(id, path);
        await sameFile(path, base);
      }
      await context.direct(context.alice).delete(id);
    },
  },
  {
    title: 'lets Nova unshelve once, and fails a second unshelve because the snapshot was deleted',
    statuses: '200 200 200 200 200 200 204 404',
    async run(context) {
      const id = await makeImage(context);
      const path = join(context.dir, 'unshelved');
      await context.nova(context.alice).unshelve(id, path);
      await sameFile(path, base);
      await context.outcome(context.nova(context.alice).unshelve(id, path));
    },
  },
  {
    title: 'lets Nova shelve and unshelve an instance',
    statuses: '200 201 200 200 200 200 200 200 200 200 200 204 200 200 200 200 200 200 200 200 204',
    async run(context) {
      const id = await makeImage(context);
      const path = join(context.dir, 'snapshot');
      const bytes = Buffer.concat([base, makeBytes('written by the guest', 100_000)]);
      await writeFile(path, bytes);
      const nova = context.nova(context.alice);
      const shelved = { path, base: id, name: 'vm-shelved', instance: INSTANCE, format: 'raw' } as const;
      const snapshot = await nova.shelve(shelved);
      await nova.unshelve(snapshot, `${path}.back`);
      await sameFile(`${path}.back`, bytes);
      await context.direct(context.alice).delete(id);
    },
  },
  {
    title: "hides a private image from Nova when it uses another project's token",
    statuses: '404 404 404 404',
    async run(context) {
      const id = await makeImage(context);
      const nova = context.nova(context.bob);
      await context.outcome(nova.show(id));
      await context.outcome(nova.download(id, join(context.dir, 'never')));
      await context.outcome(nova.unshelve(id, join(context.dir, 'never')));
      await context.outcome(nova.delete(id));
      await context.direct(context.alice).delete(id);
    },
  },
  {
    title: "lets Nova download, but not delete, an image shared with the caller's project",
    statuses: '200 200 200 403 200 200',
    async run(context) {
      const id = await makeImage(context, 'shared');
      const member = JSON.stringify({ member: context.bob.projectId });
      await context.call('POST', `/v2/images/${id}/members`, context.alice, {
        headers: { 'content-type': 'application/json' },
        body: member,
      });
      const path = join(context.dir, 'shared');
      await context.nova(context.bob).download(id, path);
      await sameFile(path, base);
      await context.outcome(context.nova(context.bob).delete(id));
      await context.nova(context.alice).download(id, path);
      await context.direct(context.alice).delete(id);
    },
  },
  {
    title: 'allows only an administrator to download a deactivated image',
    statuses: '200 200 200 403 200 200',
    async run(context) {
      const id = await makeImage(context);
      const path = join(context.dir, 'deactivated');
      await context.nova(context.alice).download(id, path);
      await context.direct(context.alice).deactivate(id);
      await context.outcome(context.nova(context.alice).download(id, path));
      await context.nova(context.admin).download(id, path);
      await sameFile(path, base);
      await context.direct(context.alice).delete(id);
    },
  },
  {
    title: 'returns 404 to Nova for a deleted image and for an unknown image',
    statuses: '200 200 204 404 404 404 404 404',
    async run(context) {
      const id = await makeImage(context);
      const path = join(context.dir, 'deleted');
      const nova = context.nova(context.alice);
      await nova.download(id, path);
      await nova.delete(id);
      await context.outcome(nova.show(id));
      await context.outcome(nova.download(id, path));
      await context.outcome(nova.delete(id));
      await context.outcome(nova.download(UNKNOWN, path));
      await context.outcome(nova.unshelve(UNKNOWN, path));
    },
  },
  {
    title: 'rejects requests from Nova with an invalid token',
    statuses: '401 401 401',
    async run(context) {
      const id = await makeImage(context);
      const nova = context.nova({ ...context.alice, token: 'nobody' });
      await context.outcome(nova.show(id));
      await context.outcome(nova.download(id, join(context.dir, 'never')));
      await context.outcome(nova.delete(id));
      await context.direct(context.alice).delete(id);
    },
  },
  {
    title: 'makes Nova reject an image that has no data',
    statuses: '200 204',
    async run(context) {
      const image = await context.direct(context.alice).createImage({ name: 'queued', diskFormat: 'raw' });
      await context.outcome(context.nova(context.alice).download(image.id, join(context.dir, 'never')));
      await context.direct(context.alice).delete(image.id);
    },
  },
  {
    title: "lets Nova unshelve when it sends a service token along with the user's token",
    statuses: '200 200 200 200 200 200 204',
    async run(context) {
      const id = await makeImage(context);
      const service_user = {
        send_service_user_token: true,
        auth_type: 'password',
        auth_url: context.keystoneUrl,
        username: 'nova',
        password: 'secret',
        project_name: 'service',
        user_domain_name: 'Default',
        project_domain_name: 'Default',
      };
      const path = join(context.dir, 'with-service-token');
      await context.nova(context.alice, { service_user }).unshelve(id, path);
      await sameFile(path, base);
    },
  },
];
