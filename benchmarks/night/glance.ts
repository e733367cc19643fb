// The rig's Glance and Nova API, with a store that keeps nothing, because disk contents can be regenerated.
import { randomUUID } from 'node:crypto';
import { hashUpload, serveGlance, type GeneratedStore, type ImageJson, type TestCa } from '@quarry/rig';
import type { Lifecycle } from '@quarry/runtime';
import type { Content } from './disks.ts';

export const TOKEN = 'token-of-the-night';

type Fields = Readonly<Record<string, unknown>>;

export interface Image {
  readonly id: string;
  readonly record: ImageJson;
  readonly content: Content;
}

export interface GlanceSetup {
  readonly scheme: 'http' | 'https';
  readonly algorithm: GeneratedStore['algorithm'];
}

export interface Glance {
  readonly url: string;
  /** The instances that the Nova API reports as shelving, each with the ID of its base image. */
  readonly shelving: Map<string, string>;
  /** Total bytes of image data read from the Glance store. */
  sentBytes(): number;
  /** Creates an image in the `queued` state, ready for an upload. */
  create(content: Content, fields: Fields): Image;
  add(content: Content, fields: Fields): Promise<Image>;
}

const FIELDS = { visibility: 'private', owner: 'project', disk_format: 'qcow2', container_format: 'bare' };
const SHELVING = { 'OS-EXT-STS:vm_state': 'active', 'OS-EXT-STS:task_state': 'shelving_image_uploading' };

export async function startGlance(
  ca: TestCa,
  storeDirectory: string,
  lifecycle: Lifecycle,
  { scheme, algorithm }: GlanceSetup = { scheme: 'https', algorithm: 'sha512' },
): Promise<Glance> {
  const contents = new Map<string, Content>();
  const shelving = new Map<string, string>();
  let sentBytes = 0;
  const glance = await serveGlance(
    {
      token: TOKEN,
      storeDirectory,
      tls: scheme === 'https' ? ca.server : undefined,
      generated: { algorithm, read: (id) => contents.get(id)?.read() ?? [] },
      onRead: (_id, bytes) => void (sentBytes += bytes),
      stateOf: (id) => (shelving.has(id) ? { ...SHELVING, image: { id: shelving.get(id) } } : undefined),
    },
    lifecycle,
  );
  const create: Glance['create'] = (content, fields) => {
    const id = randomUUID();
    contents.set(id, content);
    return { id, content, record: glance.add(id, { ...FIELDS, ...fields }) };
  };
  return {
    url: glance.url,
    shelving,
    sentBytes: () => sentBytes,
    create,
    async add(content, fields) {
      const image = create(content, fields);
      await hashUpload(content.read(), image.record, { algorithm });
      return image;
    },
  };
}
