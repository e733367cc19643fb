import { digestHex, imageKeyOf, imageLocator, publicScope } from '@quarry/content';
import type { ImageRecord, ImageRef } from '@quarry/content';

export const hexOf = (bytes: Uint8Array): string => Buffer.from(bytes).toString('hex');
export const isPublic = ({ dedupScope }: { readonly dedupScope: string }): boolean => dedupScope === publicScope;
export const topicOfRef = (ref: ImageRef): string => digestHex(Buffer.from(`quarry image reference v1\0${ref}`));

/**
 * Returns the topics under which a record can be found: the locator of its key and, for a public record, its reference.
 */
export function topicsOf(record: ImageRecord): string[] {
  const key = imageKeyOf(record);
  return [...(key ? [imageLocator(key)] : []), ...(isPublic(record) ? [topicOfRef(record.ref)] : [])];
}

/**
 * Returns the name that identifies a manifest in requests. The ID of a private manifest is never sent over the network.
 */
export function manifestName(record: ImageRecord): string {
  if (!record.secret) return record.manifest;
  return digestHex(Buffer.concat([record.secret, Buffer.from(record.manifest)]));
}

/**
 * Returns a manifest's key in `Recent`. It includes the dedup scope so that a public record cannot refer to a private
 * manifest.
 */
export const cachedName = (record: ImageRecord): string => `${record.dedupScope} ${manifestName(record)}`;

/**
 * Keeps the newest record per CA, publisher and reference. The CA is part of the key because a node can claim any
 * publisher, but not another CA.
 */
export function latestFirst(records: readonly ImageRecord[]): ImageRecord[] {
  const oldestFirst = records.toSorted((a, b) => a.publishedAtMs - b.publishedAtMs);
  const nameOf = ({ authority, publisher, ref }: ImageRecord): string =>
    `${hexOf(authority)} ${hexOf(publisher)} ${ref}`;
  const latest = new Map(oldestFirst.map((record) => [nameOf(record), record]));
  return [...latest.values()].sort((a, b) => b.publishedAtMs - a.publishedAtMs);
}
