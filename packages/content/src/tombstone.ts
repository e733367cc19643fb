import { ByteReader, ByteWriter } from './bytes.ts';
import { encodeImageKey } from './image-key.ts';
import type { ImageKey } from './image-key.ts';
import { ContentError } from './limits.ts';
import { authorityOf, isSignedBy, PUBLIC_KEY_BYTES, SIGNATURE_BYTES } from './signature.ts';
import type { Signer } from './signature.ts';

/**
 * A signed statement that an image was deleted. The signature covers the image's `ImageKey`, but the encoded tombstone
 * omits it. A tombstone therefore does not reveal which image it refers to, and only a host that knows the `ImageKey`
 * can create or verify one.
 */
export interface Tombstone {
  /** Raw Ed25519 public key. */
  readonly author: Uint8Array;
  /** Unix time in milliseconds according to the author's clock. */
  readonly deletedAtMs: number;
  /**
   * Whether an operator purged the image. If so, hosts do not retain its packs even for instances that still use the
   * image.
   */
  readonly isPurge: boolean;
  /** Whether the image is merely no longer public, so that its private records remain valid. */
  readonly isPublicOnly: boolean;
  /** The encoded tombstone. */
  readonly signed: Uint8Array;
}

/** At most one of the fields is true. With neither, the image was deleted. */
export type TombstoneKind = Partial<Pick<Tombstone, 'isPurge' | 'isPublicOnly'>>;

/** How long a tombstone remains valid. */
export const TOMBSTONE_MS: number = 24 * 3_600_000;

const MAGIC = 'QTS2';
const PURGE_MARK = 1;
const PUBLIC_ONLY_MARK = 2;
const CONTEXT = Buffer.from('quarry tombstone v2\0', 'latin1');

export async function signTombstone(
  key: ImageKey,
  deletedAtMs: number,
  host: Signer,
  { isPurge = false, isPublicOnly = false }: TombstoneKind = {},
): Promise<Tombstone> {
  const signer = authorityOf(host);
  const writer = new ByteWriter();
  writer.magic(MAGIC);
  writer.varint(deletedAtMs);
  writer.raw(signer.publicKey);
  if (isPurge || isPublicOnly) writer.varint(isPurge ? PURGE_MARK : PUBLIC_ONLY_MARK);
  const statement = writer.finish();
  const signature = await signer.sign(Buffer.concat([CONTEXT, encodeImageKey(key), statement]));
  return {
    author: signer.publicKey,
    deletedAtMs,
    isPurge,
    isPublicOnly,
    signed: Buffer.concat([statement, signature]),
  };
}

/**
 * Decodes and verifies a tombstone, copying `bytes`. Returns undefined unless it is a validly signed tombstone for this
 * image.
 */
export function openTombstone(bytes: Uint8Array, key: ImageKey): Tombstone | undefined {
  try {
    const reader = new ByteReader(bytes, 'tombstone');
    reader.magic(MAGIC);
    const deletedAtMs = reader.varint();
    const author = reader.copy(PUBLIC_KEY_BYTES);
    const mark = reader.remaining > SIGNATURE_BYTES ? reader.varint() : undefined;
    const signature = reader.view(SIGNATURE_BYTES);
    reader.end();
    const covered = Buffer.concat([CONTEXT, encodeImageKey(key), bytes.subarray(0, -SIGNATURE_BYTES)]);
    if (!isSignedBy(author, covered, signature)) return undefined;
    const kind = { isPurge: mark === PURGE_MARK, isPublicOnly: mark === PUBLIC_ONLY_MARK };
    return { author, deletedAtMs, ...kind, signed: new Uint8Array(bytes) };
  } catch (error) {
    if (error instanceof ContentError) return undefined;
    throw error;
  }
}
