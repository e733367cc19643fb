import type { ImageCatalog, ImageRecord, ImageRef } from '@quarry/content';
import { usableRecords } from '@quarry/download';
import type { Trust } from '@quarry/download';

/** Nova gives this name to the snapshot of a shelved instance (`nova/compute/api.py`, `API.shelve`). */
export function isShelvedName(name: string): boolean {
  return name.endsWith('-shelved');
}

/** The records of an image that this host has from seeders. */
export async function findSigned(
  { catalog, trust }: { readonly catalog: Pick<ImageCatalog, 'findRecords'>; readonly trust: Trust },
  ref: ImageRef,
): Promise<readonly ImageRecord[]> {
  return usableRecords(await catalog.findRecords(ref), trust, { ref });
}
