import { ByteWriter, limits, decodeImageRecord, encodeImageRecord, imageRef } from '@quarry/content';
import type { ImageRecord, ImageRef, PeerId } from '@quarry/content';
import { parseMessage, PROOF_BYTES, readList, readPeerId } from './message.ts';
import { protocolLimits } from './protocols.ts';

/** A request for a manifest or a descriptor. The id is its hash, so the answer can be verified. */
export interface GetBlob {
  /** 32 bytes. */
  readonly id: Uint8Array;
  /** Whether a seeder must send it itself, because other nodes did not. */
  readonly insists: boolean;
  /** The encoded ticket for a private manifest. The server checks it. */
  readonly ticket?: Uint8Array | undefined;
  /** Proof that the asker knows the secret of the pack: 32 bytes. */
  readonly proof?: Uint8Array | undefined;
}

export type BlobAnswer =
  | { readonly kind: 'blob'; readonly body: Uint8Array }
  | { readonly kind: 'absent' }
  /** These nodes have it, or will have it soon. So the seeder sends it once or twice, and not to every node. */
  | { readonly kind: 'elsewhere'; readonly peers: readonly PeerId[] };

const BLOB = 0;
const ABSENT = 2;
const ELSEWHERE = 4;
const INSISTS = 1;
const HAS_TICKET = 2;
const HAS_PROOF = 4;
export const GET_BLOB_BYTES: number = limits.digestBytes + 1 + Math.max(PROOF_BYTES, 2 + limits.maxTicketBytes);

export function encodeGetBlob(request: GetBlob): Uint8Array {
  const { ticket } = request;
  const writer = new ByteWriter(33);
  writer.raw(request.id);
  writer.u8((request.insists ? INSISTS : 0) | (ticket ? HAS_TICKET : 0) | (request.proof ? HAS_PROOF : 0));
  if (ticket) writer.sized(ticket);
  if (request.proof) writer.raw(request.proof);
  return writer.finish();
}

export function decodeGetBlob(bytes: Uint8Array): GetBlob {
  return parseMessage('request for a blob', bytes, GET_BLOB_BYTES, (reader) => {
    const id = new Uint8Array(reader.view(limits.digestBytes));
    const flags = reader.u8();
    if ((flags & ~(INSISTS | HAS_TICKET | HAS_PROOF)) !== 0) throw reader.malformed('has unknown flags');
    const asked = { id, insists: (flags & INSISTS) !== 0 };
    switch (flags & (HAS_TICKET | HAS_PROOF)) {
      case 0:
        return asked;
      case HAS_TICKET:
        return { ...asked, ticket: reader.copy(reader.count('bytes of ticket', limits.maxTicketBytes, 1)) };
      case HAS_PROOF:
        return { ...asked, proof: reader.copy(PROOF_BYTES) };
      default:
        throw reader.malformed('has a ticket and a proof');
    }
  });
}

/** The bytes before the body. */
export function encodeBlobHead(): Uint8Array {
  return Uint8Array.of(BLOB);
}

export function encodeBlobRefusal(answer: Exclude<BlobAnswer, { readonly kind: 'blob' }>): Uint8Array {
  const writer = new ByteWriter();
  if (answer.kind === 'absent') writer.u8(ABSENT);
  else {
    writer.u8(ELSEWHERE);
    writer.varint(answer.peers.length);
    for (const peer of answer.peers) writer.text(peer);
  }
  return writer.finish();
}

/** Decodes an answer. The body is a view of `bytes`, with at most `maxBodyBytes`. */
export function decodeBlobAnswer(bytes: Uint8Array, maxBodyBytes: number): BlobAnswer {
  const maxBytes = Math.max(maxBodyBytes + 1, protocolLimits.maxRedirects * 129 + 2);
  return parseMessage('answer with a blob', bytes, maxBytes, (reader): BlobAnswer => {
    const status = reader.u8();
    switch (status) {
      case BLOB:
        if (reader.remaining > maxBodyBytes) throw reader.malformed(`has a body of over ${maxBodyBytes} bytes`);
        return { kind: 'blob', body: reader.view(reader.remaining) };
      case ABSENT:
        return { kind: 'absent' };
      case ELSEWHERE:
        return {
          kind: 'elsewhere',
          peers: readList(reader, 'peers', { max: protocolLimits.maxRedirects, itemBytes: 2 }, () =>
            readPeerId(reader),
          ),
        };
      default:
        throw reader.malformed(`has the unknown status ${status}`);
    }
  });
}

/** Requests records of images in the order of their references. The receiver verifies the signatures. */
export interface ListRecords {
  /** The last reference of the previous page. Undefined: begin with the first one. */
  readonly after: ImageRef | undefined;
  /** From 1 to 256. */
  readonly limit: number;
}

export function encodeFindRecords(ref: ImageRef): Uint8Array {
  const writer = new ByteWriter();
  writer.text(ref);
  return writer.finish();
}

export function decodeFindRecords(bytes: Uint8Array): ImageRef {
  return parseMessage('request for records', bytes, limits.maxNameBytes + 1, (reader) => {
    const text = reader.text();
    return reader.checked(() => imageRef(text));
  });
}

export function encodeListRecords(request: ListRecords): Uint8Array {
  const writer = new ByteWriter();
  writer.text(request.after ?? '');
  writer.varint(request.limit);
  return writer.finish();
}

export function decodeListRecords(bytes: Uint8Array): ListRecords {
  return parseMessage('request for a list of records', bytes, limits.maxNameBytes + 4, (reader) => {
    const text = reader.text();
    const after = text === '' ? undefined : reader.checked(() => imageRef(text));
    const limit = reader.varint();
    if (limit < 1 || limit > protocolLimits.maxRecords) throw reader.malformed(`asks for ${limit} records`);
    return { after, limit };
  });
}

export function encodeRecordsAnswer(records: readonly ImageRecord[]): Uint8Array {
  const writer = new ByteWriter(16 + records.length * 512);
  writer.varint(records.length);
  for (const record of records) writer.sized(encodeImageRecord(record));
  return writer.finish();
}

export function decodeRecordsAnswer(bytes: Uint8Array): ImageRecord[] {
  const { maxRecords, maxRecordsBytes } = protocolLimits;
  return parseMessage('answer with records', bytes, maxRecordsBytes, (reader) =>
    readList(reader, 'records', { max: maxRecords, itemBytes: 1 }, () =>
      decodeImageRecord(reader.sized('record', limits.maxImageRecordBytes)),
    ),
  );
}
