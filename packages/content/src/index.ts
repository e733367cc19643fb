/** Quarry's content-addressed data model, its codecs, and the interfaces between packages. See ../README.md. */
export * from './byte-counter.ts';
export { ByteReader, checkEncodedBytes, ByteWriter } from './bytes.ts';
export { cdc64k, fixed64k, createChunker } from './chunker.ts';
export type { ChunkerSpec, Chunker } from './chunker.ts';
export { chooseChunker, hasUncompressedClusters } from './choose-chunker.ts';
export * from './chunk-set.ts';
export { ContentError, limits } from './limits.ts';
export type { ContentErrorCode } from './limits.ts';
export { digestBackend, digestEquals, digestHex, digestOf, loadNativeDigest, loadPortableDigest } from './digest.ts';
export type { DigestBackend } from './digest.ts';
export { chunkNeeds, packMisuse } from './chunk-needs.ts';
export * from './glance-metadata.ts';
export * from './ids.ts';
export * from './image-key.ts';
export {
  decodeImageRecord,
  encodeImageRecord,
  signImageRecord,
  verifyImageRecord,
} from './image-record.ts';
export type { ImageRecordFields, ImageRecord } from './image-record.ts';
export { isSignedBy } from './signature.ts';
export * from './tombstone.ts';
export { createManifestBuilder } from './manifest-builder.ts';
export type { ManifestBuilder } from './manifest-builder.ts';
export { decodeManifest, encodeManifest, ownPacksOf, sharedPacksOf } from './manifest.ts';
export type { ExtentTable, Manifest, PrivateBase, PrivateBaseKey } from './manifest.ts';
export { createPackDescriptor, decodePackDescriptor, encodePackDescriptor } from './pack-codec.ts';
export * from './pack-descriptor.ts';
export { checkPackProof, makePackProof, packLocator } from './pack-secret.ts';
export { isSameOwnSalt, packSalt, provenSources, saltSeed } from './pack-salt.ts';
export type { ProofPeers } from './pack-secret.ts';
export * from './segment.ts';
export { receivedPiece, hashedPiece, verifyPiece } from './verified-piece.ts';
export { isZero } from './chunk-bytes.ts';
export { digestRangesSync, UNREADABLE_DIGEST, type DigestRanges } from './digest-ranges.ts';
export { findDiffering } from './find-differing.ts';
export type { VerifiedPiece } from './verified-piece.ts';
export type * from './ports/chunk-file.ts';
export type * from './ports/image-catalog.ts';
export type * from './ports/opened-image.ts';
export type * from './ports/origin.ts';
export * from './ports/pack-cache.ts';
export type * from './ports/swarm.ts';
export type * from './ports/transfer.ts';

export type { AbortOptions } from '@quarry/runtime';
export * from './raw-image.ts';
export { findFormats, SIGNATURE_BYTES } from './disk-formats.ts';
export { measureQcow2 } from './measure-qcow2.ts';
export { hasNonstandardPartitionTable, hasPartitionTable } from './partition-table.ts';
export { isOfImage, isOwnRecord } from './image-record.ts';
export { deriveImageSecret, isImageProof, makeImageProof } from './image-secret.ts';
export { authorityOf } from './signature.ts';
export type { Signer } from './signature.ts';
export { usedChunks, type UsedChunks } from './used-chunks.ts';
