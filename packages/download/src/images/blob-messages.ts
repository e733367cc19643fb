/** RPC messages for records, manifests and descriptors. An empty response means either "unknown" or "not allowed". */
import { decodeImageRecord, encodeImageRecord, limits, verifyImageRecord } from '@quarry/content';
import type { ImageRecord } from '@quarry/content';
import { pb } from '@quarry/network/messages';
import type { FieldType, Message } from '@quarry/network/messages';

export const MAX_RECORDS = 16;
export const MAX_LISTED = 1024;

export interface BlobRequest {
  /** The image's topic for `records` and `manifest` calls. For `list` calls, the last topic of the previous page. */
  readonly topic?: string | undefined;
  /** A pack ID or a manifest name (see `manifestName`). */
  readonly id?: string | undefined;
  /** Proof that the requester knows the secret of the image or pack. */
  readonly proof?: Uint8Array | undefined;
  /** Marks a hedged request: the same request is still pending at another host. */
  readonly isHedge?: boolean | undefined;
}

export const blobRequest: Message<BlobRequest> = pb.message<BlobRequest>('BlobRequest', {
  topic: [1, pb.optional(pb.id())],
  id: [2, pb.optional(pb.id())],
  proof: [3, pb.optional(pb.bytes(limits.digestBytes))],
  isHedge: [4, pb.optional(pb.bool)],
});

/** Wire format of an image record. Decoding verifies its signature. */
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

/** A response with image records. Decoding verifies their signatures. */
export const recordsAnswer: Message<{ readonly records: readonly ImageRecord[] }> = pb.message('RecordsAnswer', {
  records: [1, pb.repeated(signedRecord, MAX_LISTED + MAX_RECORDS)],
});
