import { ContentError } from './limits.ts';

declare const brand: unique symbol;
type Branded<Name extends string> = string & { readonly [brand]: Name };

/**
 * The BLAKE3-256 digest of a public pack's descriptor, or the locator of a private pack (FORMAT.md, "Private packs"),
 * as 64 lowercase hex digits.
 */
export type PackId = Branded<'PackId'>;
/** The BLAKE3-256 digest of a manifest's canonical encoding, as 64 lowercase hex digits. */
export type ManifestId = Branded<'ManifestId'>;
/** `public` or `project:<id>`. An image can share chunks only within its own dedup scope and with `public`. */
export type DedupScope = Branded<'DedupScope'>;
/**
 * The name by which operators refer to an image: a Glance ID, or a file name in a directory. It consists of 1 to 255
 * bytes of UTF-8 without control characters. A name can later be reused for a different image, so use `ImageHash` to
 * identify content.
 */
export type ImageRef = Branded<'ImageRef'>;
/** A node's identity as a string of at most 128 characters. The network layer authenticates it on every connection. */
export type PeerId = Branded<'PeerId'>;

const HEX_ID = /^[0-9a-f]{64}$/;
const PROJECT_SCOPE = /^project:[A-Za-z0-9_-]{1,80}$/;

export const publicScope: DedupScope = 'public' as DedupScope;

export function packId(text: string): PackId {
  if (!HEX_ID.test(text))
    throw new ContentError(
      'CONTENT_BAD_NAME',
      `not a valid pack ID (expected 64 lowercase hex digits): ${quoted(text)}`,
    );
  return text as PackId;
}

export function manifestId(text: string): ManifestId {
  if (!HEX_ID.test(text))
    throw new ContentError(
      'CONTENT_BAD_NAME',
      `not a valid manifest ID (expected 64 lowercase hex digits): ${quoted(text)}`,
    );
  return text as ManifestId;
}

export function dedupScope(text: string): DedupScope {
  if (text !== 'public' && !PROJECT_SCOPE.test(text)) {
    throw new ContentError(
      'CONTENT_BAD_NAME',
      `not a valid dedup scope (expected "public" or "project:<id>"): ${quoted(text)}`,
    );
  }
  return text as DedupScope;
}

/** Returns undefined for the public scope, and for that of images without an owner. */
export function projectOfScope(scope: DedupScope | undefined): string | undefined {
  return scope?.startsWith('project:') && scope !== 'project:unowned' ? scope.slice('project:'.length) : undefined;
}

export function imageRef(text: string): ImageRef {
  const bytes = Buffer.byteLength(text);
  if (bytes < 1 || bytes > 255 || hasControlCharacter(text) || !text.isWellFormed()) {
    throw new ContentError(
      'CONTENT_BAD_NAME',
      `not a valid image reference (expected 1 to 255 bytes of UTF-8, no control characters): ${quoted(text)}`,
    );
  }
  return text as ImageRef;
}

/** Returns the ID in its 32-byte binary form. */
export function idBytes(id: PackId | ManifestId): Uint8Array {
  return Buffer.from(id, 'hex');
}

export function packIdFrom(bytes: Uint8Array): PackId {
  return packId(Buffer.from(bytes.buffer, bytes.byteOffset, bytes.byteLength).toString('hex'));
}

export function manifestIdFrom(bytes: Uint8Array): ManifestId {
  return manifestId(Buffer.from(bytes.buffer, bytes.byteOffset, bytes.byteLength).toString('hex'));
}

function hasControlCharacter(text: string): boolean {
  for (let i = 0; i < text.length; i += 1) {
    const code = text.charCodeAt(i);
    if (code < 0x20 || code === 0x7f) return true;
  }
  return false;
}

/** Truncates and escapes text for use in an error message. */
function quoted(text: string): string {
  return JSON.stringify(text.length > 80 ? `${text.slice(0, 80)}…` : text);
}
