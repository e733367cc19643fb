// The images of the scenario, which are the same in every run.
import { imageOfBytes, type GlanceImage } from '../integration/support/small-glance.ts';

/** Returns data that compresses to almost nothing, but is large enough for the gateway to cache. */
export function bytesOf(name: string): Buffer {
  return Buffer.concat(Array.from({ length: 20 }, (_, block) => Buffer.alloc(2 ** 16, `${name} block ${block}\n`)));
}

/** Returns the same image in every run. */
function imageOf(digit: number, name: string, visibility: GlanceImage['visibility'], fields = {}): GlanceImage {
  const id = `${`${digit}`.repeat(8)}-0000-4000-8000-000000000000`;
  return { ...imageOfBytes(bytesOf(name), visibility), id, fields: { name, disk_format: 'raw', ...fields } };
}

type ImageName = 'base' | 'retired' | 'unsigned' | 'oldSnapshot' | 'purged' | 'erased';

export const INSTANCE = '99999999-0000-4000-8000-000000000000';
export const ERASED_PROJECT = 'e'.repeat(32);
/** A snapshot that predates the purge of its project, and that no host sees during the scenario. */
export const UNSEEN_SNAPSHOT: GlanceImage = imageOf(7, 'unseen-shelved', 'private', {
  image_type: 'snapshot',
  owner: ERASED_PROJECT,
});

export const IMAGES: Readonly<Record<ImageName, GlanceImage>> = {
  base: imageOf(1, 'debian', 'public'),
  retired: imageOf(2, 'retired', 'public'),
  unsigned: imageOf(3, 'golden', 'private'),
  oldSnapshot: imageOf(4, 'old-shelved', 'private', { image_type: 'snapshot', created_at: '2026-01-01T00:00:00Z' }),
  purged: imageOf(5, 'purged', 'public'),
  erased: imageOf(6, 'erased', 'private', { owner: ERASED_PROJECT }),
};
