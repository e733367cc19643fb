/** The calls for records, manifests and descriptors. An empty answer means "unknown", and also "not allowed". */
import { decodeImageRecord, encodeImageRecord, limits, verifyImageRecord } from '@quarry/content';
import type { ImageRecord } from '@quarry/content';
import { pb } from '@quarry/network/messages';
import type { FieldType, Message } from '@quarry/network/messages';

export const MAX_RECORDS = 16;
export const MAX_LISTED = 1024;

export interface BlobRequest {
  /** The image, for `records` and `manifest`. For `list`, the last topic of the previous page. */
  readonly topic?: string | undefined;
  /** A pack, or the name of a manifest (`manifestName`). */
  readonly id?: string | undefined;
  /** Proves the secret of the image, or of the pack. */
  readonly proof?: Uint8Array | undefined;
  /** Another host has not answered the same request yet. */
  readonly isHedge?: boolean | undefined;
}

export const blobRequest: Message<BlobRequest> = pb.message<BlobRequest>('BlobRequest', {
  topic: [1, pb.optional(pb.id())],
  id: [2, pb.optional(pb.id())],
  proof: [3, pb.optional(pb.bytes(limits.digestBytes))],
  isHedge: [4, pb.optional(pb.bool)],
});

/** Decoding verifies the signature. */
export const signedRecord: FieldType<ImageRecord> = pb.mapped<ImageRecord, Uint8Array>(
  pb.bytes(limits.maxImageRecordBytes),
  {
    encode: encodeImageRecord,
    decode(bytes) {
      const record = decodeImageRecord(bytes);
      verifyImageRecord(record);
      return record;
    },
  },
);

/** Decoding verifies the signatures. */
export const recordsAnswer: Message<{ readonly records: readonly ImageRecord[] }> = pb.message('RecordsAnswer', {
  records: [1, pb.repeated(signedRecord, MAX_LISTED + MAX_RECORDS)],
});
