/**
 * Builds the raw image of an uncompressed qcow2 file by reordering the file's own chunks according to its L1 and L2
 * tables.
 */
import { createManifestBuilder, createPackDescriptor, digestOf, fixed64k, isZero } from '@quarry/content';
import { limits, packSalt, publicScope, hashedPiece } from '@quarry/content';
import type { Manifest, ManifestBuilder, PackDescriptor, VerifiedPiece } from '@quarry/content';
import { extentAtOffset } from '@quarry/image';
import type { ReadRange } from '@quarry/image';
import { readGuestRuns } from '@quarry/qcow2';
import type { GuestRun } from '@quarry/qcow2';
import { refusal } from './inspect-image.ts';

export interface ReorderedChunks {
  readonly manifest: Manifest;
  /**
   * Single-chunk packs that must be added to the cache. There are at most two: one if the file ends in the middle of a
   * chunk of guest data, and one if the virtual disk does.
   */
  readonly newPacks: readonly { readonly descriptor: PackDescriptor; readonly piece: VerifiedPiece }[];
  /** The first 64 KiB of the virtual disk, padded with zeros. */
  readonly head: Buffer;
}

const CHUNK_BYTES = limits.fixedChunkBytes;
const SALT_CONTEXT = Buffer.from('quarry raw image salt v1\0', 'latin1');

/**
 * Builds the manifest of the virtual disk inside a qcow2 file that has fixed 64 KiB chunks. `read` reads from that
 * file. The result depends only on the image's `secret` and on `file`, so all seeders produce the same manifest.
 * @throws Qcow2Error QCOW2_UNSUPPORTED; SeederError SEEDER_IMAGE_REFUSED; CONTENT_TOO_LARGE; the errors of `read`
 */
export async function reorderChunks(secret: Uint8Array, file: Manifest, read: ReadRange): Promise<ReorderedChunks> {
  const { virtualBytes, tables } = await readGuestRuns({ fileBytes: file.imageBytes, read });
  if (virtualBytes > limits.maxImageBytes) throw refusal("the image's virtual disk is larger than 16 TiB");
  const builder = createManifestBuilder({
    dedupScope: file.dedupScope,
    chunker: fixed64k,
    privateBase: file.privateBase,
  });
  for (const [pack, packSecret] of file.secrets) builder.addSecret(pack, packSecret);
  const newPacks: ReorderedChunks['newPacks'][number][] = [];
  const head = Buffer.alloc(CHUNK_BYTES);
  const addZerosUntil = (offset: number): void => {
    if (offset > builder.imageBytes) builder.addZeros(offset - builder.imageBytes);
  };
  const addNewChunk = (bytes: Uint8Array): void => {
    if (isZero(bytes)) return builder.addZeros(bytes.length);
    const descriptor = describeChunk(secret, file, bytes);
    builder.addChunk(descriptor.id, 0, bytes.length);
    if (descriptor.secret) builder.addSecret(descriptor.id, descriptor.secret);
    newPacks.push({ descriptor, piece: hashedPiece(descriptor, 0, bytes) });
  };
  for await (const runs of tables) {
    for (const run of runs) {
      const { guestOffset, fileOffset, length } = run;
      if (guestOffset === 0) head.set(await read(fileOffset, Math.min(length, CHUNK_BYTES)));
      addZerosUntil(guestOffset);
      const commonBytes = commonBytesOf(run, file.imageBytes, virtualBytes);
      addChunksOf(builder, file, fileOffset, fileOffset + commonBytes);
      if (commonBytes < length)
        addNewChunk(await read(fileOffset + commonBytes, Math.min(CHUNK_BYTES, length - commonBytes)));
    }
  }
  addZerosUntil(virtualBytes);
  return { manifest: builder.build(), newPacks, head };
}

/**
 * Returns how many bytes of a run are covered by chunks that have the same length in the file and on the virtual disk.
 */
function commonBytesOf({ guestOffset, fileOffset, length }: GuestRun, fileBytes: number, virtualBytes: number): number {
  if (fileOffset + length === fileBytes && guestOffset + length === virtualBytes) return length;
  return Math.floor(Math.min(length, fileBytes - fileOffset) / CHUNK_BYTES) * CHUNK_BYTES;
}

/** Appends the file's chunks in the byte range [from, to). */
function addChunksOf(builder: ManifestBuilder, file: Manifest, from: number, to: number): void {
  const { offsets, packs, firstChunks } = file.extents;
  let extent = extentAtOffset(file, from);
  for (let at = from; at < to; at += CHUNK_BYTES) {
    if (at === offsets[extent + 1]) extent += 1;
    const length = Math.min(CHUNK_BYTES, to - at);
    const pack = file.packs[packs[extent] ?? -1];
    if (pack === undefined) builder.addZeros(length);
    else builder.addChunk(pack, (firstChunks[extent] ?? 0) + (at - (offsets[extent] ?? 0)) / CHUNK_BYTES, length);
  }
}

/**
 * Creates the descriptor of a single-chunk pack. The salt of a private pack is derived from the image's secret, which
 * is safe because a host that knows the secret is allowed to read the raw image anyway.
 */
function describeChunk(secret: Uint8Array, { dedupScope }: Manifest, bytes: Uint8Array): PackDescriptor {
  const digests = digestOf(bytes);
  const seed = digestOf(Buffer.concat([SALT_CONTEXT, secret]));
  const salt = dedupScope === publicScope ? undefined : packSalt(seed, digests, []);
  return createPackDescriptor({ dedupScope, digests, lengths: [bytes.length], salt });
}
