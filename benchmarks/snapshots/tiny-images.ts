// A fake Glance with tiny qcow2 snapshots. They all belong to one project and have identical qcow2 tables, which is the
// most expensive case for a seeder.
import { randomUUID } from 'node:crypto';
import { readFile, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { CLUSTER_BYTES } from '@quarry/qcow2';
import { createImageClient, runToEnd, serveGlance, snapshotProperties, type ImageClient } from '@quarry/rig';
import type { Abortable, Lifecycle } from '@quarry/runtime';

export interface TinyImages {
  readonly url: string;
  readonly token: string;
  /** Uploads a new snapshot through a gateway or directly to Glance, and resolves to its ID. */
  shelve(uploadUrl: string): Promise<string>;
  /** Adds Glance metadata for a private image that no host uses. */
  addRecord(): void;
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
  const { url, add } = await serveGlance({ token, storeDirectory: join(directory, 'glance') }, lifecycle);
  const clientOf = (endpoint: string): ImageClient => createImageClient(endpoint, token, { isBrief: true });
  return {
    url,
    token,
    async shelve(uploadUrl) {
      const id = randomUUID();
      add(id, { ...FIELDS, ...snapshotProperties(id) });
      const bytes = Buffer.from(template);
      bytes.write(id, bytes.length - id.length);
      await clientOf(uploadUrl).upload(id, [bytes], { signal });
      return id;
    },
    addRecord: () => void add(randomUUID(), { ...FIELDS, name: randomUUID(), ...ACTIVE }),
    remove: (gatewayUrl, id) => clientOf(gatewayUrl).delete(id, { signal }),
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
