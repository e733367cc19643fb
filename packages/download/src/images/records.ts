import { digestHex, imageKeyOf, imageLocator, publicScope } from '@quarry/content';
import type { ImageRecord, ImageRef } from '@quarry/content';

export const hexOf = (bytes: Uint8Array): string => Buffer.from(bytes).toString('hex');
export const isPublic = ({ dedupScope }: { readonly dedupScope: string }): boolean => dedupScope === publicScope;
export const topicOfRef = (ref: ImageRef): string => digestHex(Buffer.from(`quarry image reference v1\0${ref}`));

/** A record is found by the locator of its key, and a public one also by its reference. */
export function topicsOf(record: ImageRecord): string[] {
  const key = imageKeyOf(record);
  return [...(key ? [imageLocator(key)] : []), ...(isPublic(record) ? [topicOfRef(record.ref)] : [])];
}

/** The name of a manifest in requests. The id of a private manifest is never sent. */
export function manifestName(record: ImageRecord): string {
  if (!record.secret) return record.manifest;
  return digestHex(Buffer.concat([record.secret, Buffer.from(record.manifest)]));
}

/** The name of a manifest in `Recent`. A public record cannot name a private one. */
export const cachedName = (record: ImageRecord): string => `${record.dedupScope} ${manifestName(record)}`;

/** Keeps the latest record of each publisher and reference. A node can name any publisher, but no other authority. */
export function latestFirst(records: readonly ImageRecord[]): ImageRecord[] {
  const oldestFirst = records.toSorted((a, b) => a.publishedAtMs - b.publishedAtMs);
  const nameOf = ({ authority, publisher, ref }: ImageRecord): string =>
    `${hexOf(authority)} ${hexOf(publisher)} ${ref}`;
  const latest = new Map(oldestFirst.map((record) => [nameOf(record), record]));
  return [...latest.values()].sort((a, b) => b.publishedAtMs - a.publishedAtMs);
}
