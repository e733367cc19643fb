import type { CodedErrorOptions } from '@quarry/runtime';
import { ContentError } from './limits.ts';

/**
 * `ignoreBOM` preserves a leading byte order mark. Without it, two different byte strings would decode to the same
 * text.
 */
const UTF8 = new TextDecoder('utf-8', { fatal: true, ignoreBOM: true });

/**
 * Sequential reader for the canonical encoding. Truncated input, trailing bytes and non-minimal encodings throw
 * CONTENT_MALFORMED with the byte offset. Each count is checked against its limit and the remaining input before any
 * memory is allocated for it.
 */
export class ByteReader {
  readonly bytes: Uint8Array;
  /** Name of the data for error messages, for example `pack descriptor`. */
  readonly what: string;
  at: number;

  constructor(bytes: Uint8Array, what: string) {
    this.bytes = bytes;
    this.what = what;
    this.at = 0;
  }

  get remaining(): number {
    return this.bytes.length - this.at;
  }

  u8(): number {
    const value = this.bytes[this.at];
    if (value === undefined) throw this.malformed('is truncated');
    this.at += 1;
    return value;
  }

  /** Little-endian, like all fixed-width integers in the format. */
  u16(): number {
    const low = this.u8();
    return low | (this.u8() << 8);
  }

  u24(): number {
    const low = this.u16();
    return low | (this.u8() << 16);
  }

  /** Reads an unsigned LEB128 integer of at most 2^53 - 1. Only the shortest encoding is valid. */
  varint(): number {
    const first = this.u8();
    if (first < 0x80) return first;
    let value = first & 0x7f;
    for (let scale = 0x80; ; scale *= 0x80) {
      const byte = this.u8();
      value += (byte & 0x7f) * scale;
      if (value > Number.MAX_SAFE_INTEGER) throw this.malformed('contains a number greater than 2^53 - 1');
      if (byte >= 0x80) continue;
      if (byte === 0) throw this.malformed('contains a number with a non-minimal encoding');
      return value;
    }
  }

  /**
   * Reads an item count. It must not exceed `limit`, and the remaining input must hold at least `itemBytes` per item.
   */
  count(name: string, limit: number, itemBytes: number): number {
    const value = this.varint();
    if (value > limit) {
      throw new ContentError(
        'CONTENT_TOO_LARGE',
        `${this.what} has ${value} ${name}, but at most ${limit} are allowed`,
        {
          details: { what: this.what, declared: value, limit },
        },
      );
    }
    if (value * itemBytes > this.remaining) throw this.malformed(`declares ${value} ${name} but is truncated`);
    return value;
  }

  /** Returns the next `length` bytes as a view of the input, without copying. */
  view(length: number): Uint8Array {
    if (length > this.remaining) throw this.malformed('is truncated');
    this.at += length;
    return this.bytes.subarray(this.at - length, this.at);
  }

  /** Reads a length-prefixed field written by `ByteWriter.sized`. Returns a view of the input, without copying. */
  sized(name: string, maxBytes: number): Uint8Array {
    return this.view(this.count(`bytes of ${name}`, maxBytes, 1));
  }

  /** Returns a copy of the next `length` bytes. Avoids `slice`, which returns a view when called on a Buffer. */
  copy(length: number): Uint8Array {
    return new Uint8Array(this.view(length));
  }

  /** Reads a one-byte length followed by that many bytes of UTF-8. Invalid UTF-8 throws CONTENT_MALFORMED. */
  text(): string {
    const view = this.view(this.u8());
    try {
      return UTF8.decode(view);
    } catch (cause) {
      throw this.malformed('contains text that is not valid UTF-8', { cause });
    }
  }

  magic(expected: string): void {
    for (let i = 0; i < expected.length; i += 1) {
      if (this.u8() !== expected.charCodeAt(i)) throw this.malformed(`does not start with "${expected}"`);
    }
  }

  /** Runs a validator such as `dedupScope()`, and converts any error it throws to CONTENT_MALFORMED. */
  checked<T>(check: () => T): T {
    try {
      return check();
    } catch (cause) {
      throw this.malformed(`has an invalid value: ${cause instanceof Error ? cause.message : String(cause)}`, {
        cause,
      });
    }
  }

  end(): void {
    if (this.remaining > 0) throw this.malformed(`has ${this.remaining} unexpected trailing bytes`);
  }

  malformed(problem: string, options: CodedErrorOptions = {}): ContentError {
    return new ContentError('CONTENT_MALFORMED', `${this.what} ${problem} (at byte ${this.at})`, {
      ...options,
      details: { what: this.what, at: this.at, bytes: this.bytes.length, ...options.details },
    });
  }
}

/** Rejects oversized input with CONTENT_TOO_LARGE before it is parsed. */
export function checkEncodedBytes(what: string, bytes: Uint8Array, limit: number): void {
  if (bytes.length <= limit) return;
  throw new ContentError('CONTENT_TOO_LARGE', `${what} has ${bytes.length} bytes, but at most ${limit} are allowed`, {
    details: { what, declared: bytes.length, limit },
  });
}

const FIRST_BYTES = 256;

/** Writes the format that ByteReader reads. The buffer doubles when it is full. */
export class ByteWriter {
  #bytes: Uint8Array;
  #length = 0;

  constructor(expectedBytes: number = FIRST_BYTES) {
    this.#bytes = new Uint8Array(expectedBytes);
  }

  u8(value: number): void {
    this.#makeSpace(1);
    this.#bytes[this.#length++] = value;
  }

  u16(value: number): void {
    this.u8(value & 0xff);
    this.u8(value >>> 8);
  }

  u24(value: number): void {
    this.u16(value & 0xffff);
    this.u8(value >>> 16);
  }

  varint(value: number): void {
    if (!Number.isSafeInteger(value) || value < 0) throw new TypeError(`not an integer from 0 to 2^53 - 1: ${value}`);
    let rest = value;
    while (rest >= 0x80) {
      this.u8((rest % 0x80) | 0x80);
      rest = Math.floor(rest / 0x80);
    }
    this.u8(rest);
  }

  raw(bytes: Uint8Array): void {
    this.#makeSpace(bytes.length);
    this.#bytes.set(bytes, this.#length);
    this.#length += bytes.length;
  }

  /** Writes the length as a varint, followed by the bytes. */
  sized(bytes: Uint8Array): void {
    this.varint(bytes.length);
    this.raw(bytes);
  }

  /** Writes a one-byte length, followed by the text in UTF-8. */
  text(text: string): void {
    const bytes = Buffer.from(text);
    if (bytes.length > 255)
      throw new TypeError(`text of ${bytes.length} bytes is too long for a one-byte length prefix`);
    this.u8(bytes.length);
    this.raw(bytes);
  }

  magic(text: string): void {
    this.raw(Buffer.from(text, 'latin1'));
  }

  finish(): Uint8Array {
    return this.#bytes.slice(0, this.#length);
  }

  #makeSpace(length: number): void {
    if (this.#length + length <= this.#bytes.length) return;
    const grown = new Uint8Array(Math.max(this.#bytes.length * 2, this.#length + length));
    grown.set(this.#bytes.subarray(0, this.#length));
    this.#bytes = grown;
  }
}
