import {
  ByteReader,
  ByteWriter,
  digestEquals,
  digestOf,
  dedupScope as checkedScope,
  limits,
  NOWHERE,
  publicScope,
} from '@quarry/content';
import type { DedupScope } from '@quarry/content';
import type { PackSource } from './pack-source.ts';

/** The persistent state of a pack. A chunk is added to the entry only after its data is on disk. */
export interface PackEntry {
  /** Identifies the pack in the chunk index with 4 bytes instead of 32. Never reused while the cache is open. */
  readonly number: number;
  readonly dedupScope: DedupScope;
  /** The secret from the pack's descriptor. Undefined if and only if the dedup scope is public. */
  readonly secret: Uint8Array | undefined;
  readonly chunkCount: number;
  /** Total size of the chunks listed in `bits`. */
  readonly presentBytes: number;
  /** End offset of the last chunk in the pack file. A file shorter than this has been truncated. */
  readonly dataEnd: number;
  /** One bit per chunk, in the layout of ChunkSet. */
  readonly bits: Uint8Array;
  /** Set if some of the chunks are stored in an image file. */
  readonly source?: PackSource | undefined;
}

/** Values of an entry's first byte, which gives the type of the pack's source file. */
const NO_SOURCE = 0;
const IMAGE_FILE = 2;
const MAX_PATH_BYTES = 4096;
/** Encoded position of chunks that are not stored in the source file. */
const NO_PLACE = Number.MAX_SAFE_INTEGER;
const CHECK_BYTES = 8;

/**
 * Encodes an entry as specified in FORMAT.md, "The pack entry".
 * @throws TypeError if a private pack has no secret or a public pack has one, because the decoder would misread the
 *   remaining fields
 */
export function encodePackEntry(entry: PackEntry): Uint8Array {
  const { secret, source } = entry;
  if ((secret === undefined) !== (entry.dedupScope === publicScope))
    throw new TypeError('a pack must have a secret if and only if it is private');
  const writer = new ByteWriter(128 + entry.bits.length);
  writer.u8(source ? IMAGE_FILE : NO_SOURCE);
  writer.varint(entry.number);
  writer.text(entry.dedupScope);
  if (secret) writer.raw(secret);
  writer.u16(entry.chunkCount);
  writer.varint(entry.presentBytes);
  writer.varint(entry.dataEnd);
  writer.raw(entry.bits);
  if (source) writeSource(writer, source);
  const body = writer.finish();
  return Buffer.concat([body, digestOf(body).subarray(0, CHECK_BYTES)]);
}

/**
 * Decodes an entry and verifies its trailing digest. The digest is needed because LevelDB does not verify what it
 * reads, and a single flipped bit could mark an absent chunk as present.
 * @throws ContentError CONTENT_MALFORMED
 */
export function decodePackEntry(bytes: Uint8Array): PackEntry {
  const reader = new ByteReader(bytes, 'pack entry');
  const body = reader.view(Math.max(0, bytes.length - CHECK_BYTES));
  if (!digestEquals(digestOf(body).subarray(0, CHECK_BYTES), reader.view(CHECK_BYTES))) {
    throw reader.malformed('does not match its digest');
  }
  const fields = new ByteReader(body, 'pack entry');
  const kind = fields.u8();
  if (kind !== NO_SOURCE && kind !== IMAGE_FILE) throw fields.malformed(`has unknown source type ${kind}`);
  const number = fields.varint();
  const scopeText = fields.text();
  const dedupScope = fields.checked(() => checkedScope(scopeText));
  const secret = dedupScope === publicScope ? undefined : fields.copy(limits.digestBytes);
  const chunkCount = fields.u16();
  if (chunkCount < 1 || chunkCount > limits.maxChunksPerPack) throw fields.malformed(`declares ${chunkCount} chunks`);
  const presentBytes = fields.varint();
  const dataEnd = fields.varint();
  const bits = new Uint8Array(fields.view((chunkCount + 7) >> 3));
  const source = kind === NO_SOURCE ? undefined : readSource(fields, chunkCount);
  fields.end();
  return { number, dedupScope, secret, chunkCount, presentBytes, dataEnd, bits, source };
}

function writeSource(writer: ByteWriter, { path, state, runs, placedBytes }: PackSource): void {
  writer.sized(Buffer.from(path));
  writer.text(state);
  writer.u16(runs.length);
  for (const { chunk, position } of runs) {
    writer.u16(chunk);
    writer.varint(position === NOWHERE ? NO_PLACE : position);
  }
  writer.varint(placedBytes);
}

function readSource(fields: ByteReader, chunkCount: number): PackSource {
  const path = Buffer.from(fields.copy(fields.count('path bytes', MAX_PATH_BYTES, 1))).toString();
  const state = fields.text();
  const runs = Array.from({ length: fields.u16() }, () => {
    const chunk = fields.u16();
    const position = fields.varint();
    return { chunk, position: position === NO_PLACE ? NOWHERE : position };
  });
  const isInOrder = runs.every(({ chunk }, i) => chunk < chunkCount && chunk > (runs[i - 1]?.chunk ?? -1));
  if (runs[0]?.chunk !== 0 || !isInOrder)
    throw fields.malformed('has source file ranges that are invalid for this pack');
  return { path, state, runs, placedBytes: fields.varint() };
}
