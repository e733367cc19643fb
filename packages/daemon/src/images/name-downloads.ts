/** Adds image names to the downloads that the console and `quarry explain` show. */
import type { ImageRef } from '@quarry/content';
import { printable, type Abortable } from '@quarry/runtime';
import { shortened } from '../cli/terminal.ts';
import type { ImageLabels, ImageNames } from './image-names.ts';

/** Tenants choose the names, and a single long name would widen every row. */
const MAX_NAME = 64;

/**
 * Uses only the names that this host knows and those of public images, so a host that stores a replica does not learn
 * the name of the private snapshot. Discards any name that another host has reported.
 */
export async function nameDownloads<T extends { readonly image: string }>(
  { labels, names }: { readonly labels: Pick<ImageLabels, 'of'>; readonly names: Pick<ImageNames, 'learn'> },
  downloads: readonly T[],
  { signal }: Abortable,
): Promise<T[]> {
  const nameOf = ({ image }: T): string | undefined => {
    const { name } = labels.of(image as ImageRef);
    return name === image || name === '' ? undefined : shortened(printable(name), MAX_NAME);
  };
  if (!downloads.every(nameOf)) await names.learn({ signal });
  return downloads.map((download) => ({ ...download, imageName: nameOf(download) }));
}
