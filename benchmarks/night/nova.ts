// Imitates Nova's side of a shelve and an unshelve. These functions reject if Quarry does not take the fast path.
import { randomUUID } from 'node:crypto';
import { once } from 'node:events';
import { mkdir, readdir, rm, writeFile } from 'node:fs/promises';
import { Agent, request, type IncomingMessage } from 'node:http';
import { dirname, join } from 'node:path';
import { pipeline } from 'node:stream/promises';
import { acceptDownload, acquireLock, basePathOf, runToEnd } from '@quarry/rig';
import { systemClock as clock, type Abortable } from '@quarry/runtime';
import { qcow2Of, type Disk } from './disks.ts';
import { TOKEN, type Image } from './glance.ts';
import { waitFor, type Host, type Site } from './site.ts';

/** Each Nova action uses one connection and one request ID. */
function beginAction(host: Host, { signal }: Abortable) {
  const headers = { 'x-auth-token': TOKEN, 'x-openstack-request-id': `req-${randomUUID()}` };
  const agent = new Agent({ keepAlive: true, maxSockets: 1 });
  const call = async (path: string, body?: Iterable<Uint8Array>): Promise<IncomingMessage> => {
    const ofBody = body && { method: 'PUT', headers: { ...headers, 'content-type': 'application/octet-stream' } };
    const sent = request(`${host.node().url}/v2/images/${path}`, { headers, agent, signal, ...ofBody });
    const [[response]] = await Promise.all([once(sent, 'response'), body ? pipeline(body, sent) : sent.end()]);
    const { statusCode = 0 } = response as IncomingMessage;
    if (statusCode >= 300) throw new Error(`the gateway returned HTTP ${statusCode} for ${path}`);
    return response as IncomingMessage;
  };
  const finish = async (...args: Parameters<typeof call>): Promise<void> =>
    void (await (await call(...args)).toArray());
  return { call, finish, [Symbol.dispose]: () => agent.destroy() };
}

export async function shelve(site: Site, host: Host, disk: Disk, options: Abortable): Promise<Image> {
  const fields = { image_type: 'snapshot', instance_uuid: randomUUID(), base_image_ref: site.baseImage };
  const image = site.glance.create(qcow2Of(disk), { name: 'server-shelved', ...fields });
  site.glance.shelving.add(fields.instance_uuid);
  using action = beginAction(host, options);
  await action.finish(image.id);
  await action.finish(`${image.id}/file`, image.content.read());
  await action.finish(image.id);
  return image;
}

export function diskPathOf({ instances }: Host, { record }: Image): string {
  return join(instances, String(record.instance_uuid), 'disk');
}

/** Performs Nova's steps of an unshelve, up to the point where the guest could start. */
export async function unshelve(
  { glance, prefix }: Site,
  host: Host,
  image: Image,
  { signal }: Abortable,
): Promise<void> {
  glance.shelving.delete(String(image.record.instance_uuid));
  const disk = diskPathOf(host, image);
  const snapshotFile = basePathOf(host.instances, image.id);
  await mkdir(dirname(disk));
  await writeFile(`${disk}.info`, JSON.stringify({ [disk]: 'qcow2' }));
  {
    await using _lock = await acquireLock(snapshotFile, { clock, signal });
    using action = beginAction(host, { signal });
    await action.finish(image.id);
    const response = await action.call(`${image.id}/file`);
    await writeFile(`${snapshotFile}.part`, '');
    for await (const _ of response) throw new Error('the gateway sent image data instead of preparing the disk');
    await action.finish(image.id);
    await acceptDownload(snapshotFile, { isQcow2: false }, { prefix, signal });
  }
  await runToEnd(['qemu-img', 'rebase', '-F', 'raw', '-b', host.baseFile, disk], { prefix, signal });
}

/** Deletes the files that an unshelve created in Nova's instances directory, except the base image's base file. */
export async function destroy(host: Host, image: Image, options: Abortable): Promise<void> {
  const directory = dirname(diskPathOf(host, image));
  // Wait for the disk writer to remove its marker files. If the files disappeared earlier, it would assume that Nova
  // had failed.
  await waitFor(async () => {
    const names = [...(await readdir(directory)), ...(await readdir(dirname(host.baseFile)))];
    return names.find((name) => name.includes('.quarry'));
  }, options);
  await rm(directory, { recursive: true });
  await rm(basePathOf(host.instances, image.id));
}
