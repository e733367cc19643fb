import type { ImageRecord, ImageRef, Origin } from '@quarry/content';
import type { AbortOptions } from '@quarry/runtime';
import type { FetchNode } from '../../../image/test/support/fetch-node.ts';
import { findImage, limitedOrigin, openImageFile, type FetchListener } from '../../src/index.ts';

/** Looks up an image by reference or record, and fetches all of its chunks into the cache. */
export async function fillImage(
  node: FetchNode & { readonly origin?: Origin },
  target: ImageRef | ImageRecord,
  { searchMs = 0, ...options }: AbortOptions & FetchListener & { readonly searchMs?: number } = {},
) {
  const record = typeof target === 'string' ? undefined : target;
  const ref = typeof target === 'string' ? target : target.ref;
  const { found, described, reason, nameConflicts } = await findImage(node, ref, { ...options, searchMs, record });
  if (!found) throw reason;
  const origin = node.origin && described && { reader: limitedOrigin(node.origin, node.reads), image: described };
  await using file = openImageFile(node, found, { origin, searchMs });
  return { ...found, nameConflicts, report: await file.fill(undefined, options) };
}
