/**
 * Protobuf (proto3) messages defined by field tables. protons-runtime reads and writes the wire format. The tables also
 * specify each field's limits, so every decoded message is validated and bounded in size. Unknown fields are skipped.
 */
import { reader, writer } from 'protons-runtime';
import type { Reader, Writer } from 'protons-runtime';
import type { PeerId } from '@quarry/content';
import { messageOf } from '@quarry/runtime';
import { SwarmError } from './swarm-error.ts';

const VARINT = 0;
const FIXED64 = 1;
const DELIMITED = 2;
const FIXED32 = 5;

/** Encodes, decodes and validates one type of field. */
export interface FieldType<T> {
  /** The type as written in a `.proto` file. */
  readonly proto: string;
  /** The underlying type of a repeated, optional or mapped type. */
  readonly inner?: FieldType<unknown>;
  /** Writes the tag and the value. Default values are omitted unless `isAlways` is set. */
  write(to: Writer, field: number, value: T, isAlways?: boolean): void;
  /** Throws if the value is invalid. `before` is the value accumulated from earlier occurrences of the field. */
  read(from: Reader, wireType: number, before: T | undefined): T;
  /** Returns the value to use when the field is absent. Throws if the field is required. */
  missing(): T;
}

export interface Message<T> extends FieldType<T> {
  readonly fields: readonly { readonly name: string; readonly number: number; readonly type: FieldType<unknown> }[];
  encode(value: T): Uint8Array;
  /**
   * Decoded `bytes` fields share memory with the input.
   * @throws SwarmError SWARM_BAD_MESSAGE, and no other error
   */
  decode(bytes: Uint8Array): T;
}

/** The number and type of each field. Never reuse a field number for a different purpose. */
export type Fields<T> = { readonly [Name in keyof T]-?: readonly [number: number, type: FieldType<T[Name]>] };

export function message<T extends object>(name: string, table: Fields<T>): Message<T> {
  const entries = Object.entries<readonly [number, FieldType<unknown>]>(table as never);
  const fields = entries.map(([field, [number, type]]) => ({ name: field, number, type }));
  const byNumber = new Map(fields.map((field) => [field.number, field]));
  const writeFields = (to: Writer, value: T): Writer => {
    for (const field of fields) field.type.write(to, field.number, value[field.name as keyof T]);
    return to;
  };
  const readFields = (bytes: Uint8Array): T => {
    const from = reader(bytes);
    const value: Record<string, unknown> = {};
    while (from.pos < from.len) {
      const tag = from.uint32();
      const field = byNumber.get(tag >>> 3);
      if (field) value[field.name] = field.type.read(from, tag & 7, value[field.name]);
      else if ([VARINT, FIXED64, DELIMITED, FIXED32].includes(tag & 7)) from.skipType(tag & 7);
      else fail('has a field with an unknown wire type');
    }
    if (from.pos > from.len) fail('is truncated');
    for (const field of fields) value[field.name] ??= field.type.missing();
    return value as T;
  };
  return {
    proto: name,
    fields,
    write: (to, field, value) => void writeFields(to.uint32((field << 3) | DELIMITED).fork(), value).ldelim(),
    read: (from, wireType) => readFields(readDelimited(from, wireType)),
    missing: () => readFields(NO_BYTES),
    encode: (value) => writeFields(writer(), value).finish(),
    decode(bytes) {
      try {
        return readFields(bytes);
      } catch (cause) {
        throw new SwarmError('SWARM_BAD_MESSAGE', `invalid ${name} message: ${messageOf(cause)}`, { cause });
      }
    },
  };
}

/** An integer from 0 to `max`. When encoding, fractions are rounded, and NaN and negative numbers become 0. */
export function uint(max: number = Number.MAX_SAFE_INTEGER): FieldType<number> {
  return {
    proto: 'uint64',
    write(to, field, value, isAlways) {
      const whole = value > 0 ? Math.min(Number.MAX_SAFE_INTEGER, Math.round(value)) : 0;
      if (whole !== 0 || isAlways) to.uint32(field << 3).uint64Number(whole);
    },
    read(from, wireType) {
      const value = wireType === VARINT ? from.uint64Number() : Number.NaN;
      return Number.isInteger(value) && value >= 0 && value <= max
        ? value
        : fail(`has a field that is not an integer from 0 to ${max}`);
    },
    missing: () => 0,
  };
}

const NO_BYTES = new Uint8Array(0);

export function bytes(maxBytes: number): FieldType<Uint8Array> {
  return {
    proto: 'bytes',
    write(to, field, value, isAlways) {
      if (value.length > 0 || isAlways) to.uint32((field << 3) | DELIMITED).bytes(value);
    },
    read(from, wireType) {
      const value = readDelimited(from, wireType);
      return value.length <= maxBytes ? value : fail(`has a field longer than ${maxBytes} bytes`);
    },
    missing: () => NO_BYTES,
  };
}

/** A type that is encoded as another type on the wire. `decode` must throw if the value is invalid. */
export function mapped<T, Wire>(
  wire: FieldType<Wire>,
  { encode, decode }: { readonly encode: (value: T) => Wire; readonly decode: (value: Wire) => T },
): FieldType<T> {
  return {
    proto: wire.proto,
    inner: wire,
    write: (to, field, value, isAlways) => wire.write(to, field, encode(value), isAlways),
    read: (from, wireType) => decode(wire.read(from, wireType, undefined)),
    missing: () => decode(wire.missing()),
  };
}

export const bool: FieldType<boolean> = { ...mapped(uint(1), { encode: Number, decode: Boolean }), proto: 'bool' };

/** A limit of at least 1, or Infinity, which is encoded as 0. */
export const limit: FieldType<number> = mapped<number, number>(uint(), {
  encode: (value) => (value > Number.MAX_SAFE_INTEGER ? 0 : Math.max(1, value)),
  decode: (value) => (value === 0 ? Infinity : value),
});

/** An enum of these names, encoded by index. An index unknown to this version decodes as the first name. */
export function oneOf<const Name extends string>(names: readonly [Name, ...Name[]]): FieldType<Name> {
  return mapped<Name, number>(uint(), { encode: (name) => names.indexOf(name), decode: (at) => names[at] ?? names[0] });
}

const utf8 = new TextDecoder('utf-8', { fatal: true, ignoreBOM: true });

/** A UTF-8 string. By default, control characters are rejected so that the string is safe to print. */
export function text<T extends string = string>(maxBytes: number, form: RegExp = /^\P{Cc}*$/u): FieldType<T> {
  const decode = (value: Uint8Array): T => {
    const decoded = utf8.decode(value);
    return form.test(decoded) ? (decoded as T) : fail('has a string in an invalid format');
  };
  return {
    ...mapped<T, Uint8Array>(bytes(maxBytes), { encode: (value) => Buffer.from(value), decode }),
    proto: 'string',
  };
}

/** A required peer ID. */
export const peerId: FieldType<PeerId> = text<PeerId>(128, /^[1-9A-HJ-NP-Za-km-z]+$/);

/** A required pack ID, manifest ID or locator: 32 bytes on the wire, hexadecimal in memory. */
export function id<T extends string>(): FieldType<T> {
  return mapped<T, Uint8Array>(bytes(32), {
    encode: (value) => Buffer.from(value, 'hex'),
    decode: (value) =>
      value.length === 32
        ? (Buffer.from(value.buffer, value.byteOffset, 32).toString('hex') as T)
        : fail('has an ID of the wrong length'),
  });
}

/** A list of integers from 0 to `max`, encoded as one byte each. `max` must not exceed 255. */
export function smallNumbers(max: number, maxCount: number): FieldType<readonly number[]> {
  return mapped<readonly number[], Uint8Array>(bytes(maxCount), {
    encode: (values) => Uint8Array.from(values),
    decode: (values) =>
      values.every((value) => value <= max) ? [...values] : fail(`has a number greater than ${max}`),
  });
}

export function optional<T>(type: FieldType<T>): FieldType<T | undefined> {
  return {
    proto: `optional ${type.proto}`,
    inner: type,
    write: (to, field, value) => {
      if (value !== undefined) type.write(to, field, value, true);
    },
    read: (from, wireType, before) => type.read(from, wireType, before),
    missing: () => undefined,
  };
}

/** A list of strings, byte arrays or messages. For numbers, use `smallNumbers`. */
export function repeated<T>(type: FieldType<T>, maxCount: number): FieldType<readonly T[]> {
  return {
    proto: `repeated ${type.proto}`,
    inner: type,
    write(to, field, values) {
      for (const value of values) type.write(to, field, value, true);
    },
    read(from, wireType, before = []) {
      if (before.length >= maxCount) fail(`has a list of more than ${maxCount} items`);
      (before as T[]).push(type.read(from, wireType, undefined));
      return before;
    },
    missing: () => [],
  };
}

function readDelimited(from: Reader, wireType: number): Uint8Array {
  return wireType === DELIMITED ? from.bytes() : fail('has a field with the wrong wire type');
}

function fail(problem: string): never {
  throw new RangeError(`it ${problem}`);
}
