/** Message formats of FUSE 7.31, as defined in linux/fuse.h, for little-endian machines. */
import { constants } from 'node:fs';

export const opcodes = {
  lookup: 1,
  forget: 2,
  getattr: 3,
  setattr: 4,
  open: 14,
  read: 15,
  statfs: 17,
  release: 18,
  init: 26,
  opendir: 27,
  readdir: 28,
  releasedir: 29,
  access: 34,
  batchForget: 42,
  lseek: 46,
} as const;

/** Offset of the sender's user ID in a request. */
export const USER_AT = 24;
/** Offset of the sender's thread ID in a request. */
export const THREAD_AT = 32;
/** Offset of the arguments in a request. */
export const BODY_AT = 40;

export interface FuseAttributes {
  readonly uid: number;
  readonly gid: number;
  readonly mode: number;
  /** The file size, or undefined for a directory. */
  readonly bytes: number | undefined;
  /** The file size excluding holes. */
  readonly dataBytes: number;
  readonly modifiedMs: number;
}

/** Reads an unsigned 64-bit integer. The result is exact below 2 ** 53. */
export function readNumber(message: Buffer, at: number): number {
  return message.readUInt32LE(at) + message.readUInt32LE(at + 4) * 2 ** 32;
}

/**
 * Encodes a zero-filled message of `bytes` bytes. `long` and `short` map offsets to the values of 8-byte and 4-byte
 * fields.
 */
function encode(bytes: number, long: Record<number, number>, short: Record<number, number> = {}): Buffer {
  const message = Buffer.allocUnsafe(bytes).fill(0);
  for (const [at, value] of Object.entries(long)) message.writeBigUInt64LE(BigInt(Math.floor(value)), Number(at));
  for (const [at, value] of Object.entries(short)) message.writeUInt32LE(value, Number(at));
  return message;
}

function encodeAttributes(node: number, { bytes, dataBytes, modifiedMs, uid, gid, mode }: FuseAttributes): Buffer {
  const seconds = Math.max(0, modifiedMs / 1000);
  const type = bytes === undefined ? constants.S_IFDIR : constants.S_IFREG;
  const long = { 0: node, 8: bytes ?? 0, 16: Math.ceil(dataBytes / 512), 24: seconds, 32: seconds, 40: seconds };
  return encode(88, long, { 60: type | mode, 64: 1, 68: uid, 72: gid, 80: 4096 });
}

export const encodeOffset = (offset: number): Buffer => encode(8, { 0: offset });

/** Allows the kernel to cache names and attributes for one second. */
export const encodeEntry = (node: number, attributes: FuseAttributes): Buffer =>
  Buffer.concat([encode(40, { 0: node, 16: 1, 24: 1 }), encodeAttributes(node, attributes)]);

export const encodeAttributesReply = (node: number, attributes: FuseAttributes): Buffer =>
  Buffer.concat([encode(16, { 0: 1 }), encodeAttributes(node, attributes)]);

export const encodeStatfs = (): Buffer => encode(80, {}, { 40: 4096, 44: 255, 48: 4096 });

export function encodeOpen(handle: bigint): Buffer {
  const KEEP_CACHE = 2;
  const message = encode(16, {}, { 8: KEEP_CACHE });
  message.writeBigUInt64LE(handle);
  return message;
}

/**
 * Encodes the INIT reply. The server does not advertise lock support, so the kernel handles locks locally. The limit on
 * background reads is very high because it is shared by all files, and reads blocked on one file must not delay the
 * others.
 */
export function encodeInit(request: Buffer): Buffer {
  const ASYNC_READ = 1;
  const ASYNC_DIO = 1 << 15;
  const PARALLEL_DIROPS = 1 << 18;
  const MAX_PAGES = 1 << 22;
  const flags = request.readUInt32LE(BODY_AT + 12) & (ASYNC_READ | ASYNC_DIO | PARALLEL_DIROPS | MAX_PAGES);
  const readAheadBytes = request.readUInt32LE(BODY_AT + 8);
  const message = encode(64, {}, { 0: 7, 4: 31, 8: readAheadBytes, 12: flags, 20: 4096, 24: 1 });
  message.writeUInt16LE(32_768, 16);
  message.writeUInt16LE(32_768, 18);
  message.writeUInt16LE(256, 28); // maximum pages per read
  return message;
}
