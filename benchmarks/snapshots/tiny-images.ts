// A fake Glance with tiny qcow2 snapshots. They all belong to one project and have identical qcow2 tables, which is the
// most expensive case for a seeder.
import { randomUUID } from 'node:crypto';
import { once } from 'node:events';
import { readFile, writeFile } from 'node:fs/promises';
import { Agent, request } from 'node:http';
import type { IncomingMessage } from 'node:http';
import { join } from 'node:path';
import { text } from 'node:stream/consumers';
import { CLUSTER_BYTES } from '@quarry/qcow2';
import { runToEnd, serveGlance, snapshotProperties } from '@quarry/rig';
import type { Abortable, Lifecycle } from '@quarry/runtime';

export interface TinyImages {
  readonly url: string;
  readonly token: string;
  /** Uploads a new snapshot through a gateway or directly to Glance, and resolves to its ID. */
  shelve(uploadUrl: string): Promise<string>;
  /** Adds Glance metadata for a private image that no host uses. */
  addRecord(): Promise<void>;
  remove(gatewayUrl: string, id: string): Promise<void>;
}

const FIELDS = { visibility: 'private', disk_format: 'qcow2', container_format: 'bare' };
const ACTIVE = { status: 'active', size: CLUSTER_BYTES, os_hash_algo: 'sha512', os_hash_value: 'ab'.repeat(64) };

export async function startTinyImages(
  directory: string,
  lifecycle: Lifecycle,
  { signal }: Abortable,
): Promise<TinyImages> {
  const template = await makeTemplate(directory, { signal });
  const token = randomUUID();
  const { url } = await serveGlance({ token, storeDirectory: join(directory, 'glance') }, lifecycle);

  // Like Nova, read the image metadata and upload the data over the same connection.
  const agent = new Agent({ keepAlive: true, maxSockets: 1 });
  const headers = {
    'X-Auth-Token': token,
    'X-OpenStack-Request-ID': `req-${randomUUID()}`,
    'Content-Type': 'application/octet-stream',
  };
  const send = async (method: string, target: string, body?: string | Buffer): Promise<void> => {
    const sent = request(target, { method, headers, agent, signal }).end(body);
    const [response] = (await once(sent, 'response')) as [IncomingMessage];
    const responseText = await text(response);
    if (Number(response.statusCode) >= 300) throw new Error(`${method} ${target} failed: ${responseText}`);
  };
  const create = (fields: object) => send('POST', `${url}/v2/images`, JSON.stringify({ ...FIELDS, ...fields }));
  return {
    url,
    token,
    async shelve(uploadUrl) {
      const id = randomUUID();
      await create({ id, ...snapshotProperties(id) });
      const bytes = Buffer.from(template);
      bytes.write(id, bytes.length - id.length);
      await send('GET', `${uploadUrl}/v2/images/${id}`);
      await send('PUT', `${uploadUrl}/v2/images/${id}/file`, bytes);
      await send('GET', `${uploadUrl}/v2/images/${id}`);
      return id;
    },
    addRecord: () => create({ name: randomUUID(), ...ACTIVE }),
    remove: (gatewayUrl, id) => send('DELETE', `${gatewayUrl}/v2/images/${id}`),
  };
}

/** Returns a qcow2 file whose disk has a single cluster, located at the end of the file. */
async function makeTemplate(directory: string, options: Abortable): Promise<Buffer> {
  const raw = join(directory, 'template.raw');
  const qcow2 = join(directory, 'template.qcow2');
  await writeFile(raw, Buffer.alloc(CLUSTER_BYTES, 1));
  await runToEnd(['qemu-img', 'convert', '-f', 'raw', '-O', 'qcow2', raw, qcow2], options);
  return await readFile(qcow2);
}
