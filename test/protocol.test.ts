// Checks that the decoder of every peer-to-peer message handles arbitrary input, and that `quarry.proto` describes
// every message.
import { globSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { encodeImageKey, encodeImageRecord } from '@quarry/content';
import { isBadMessage } from '@quarry/network/messages';
import type { FieldType, Message } from '@quarry/network/messages';
import { createSeededRandom } from '@quarry/runtime';
import type { Random } from '@quarry/runtime';
import protobuf from 'protobufjs';
import { expect, test } from 'vitest';
import { imageOf, recordOf, seederSigner } from '../packages/download/test/images/image-world.ts';

type AnyMessage = Message<unknown>;

const root = join(import.meta.dirname, '..');
const sourceOf = (file: string): string => readFileSync(join(root, file), 'utf8');
const sources = globSync('packages/*/src/**/*.ts', { cwd: root }).toSorted();
const usesProtobuf = (file: string): boolean => /\bpb\.message\b/.test(sourceOf(file));

/** Maps each message to the file that defines it and the channels that carry it. */
const messages = new Map<AnyMessage, { readonly file: string; readonly uses: string[] }>();
for (const file of sources.filter((name) => name.endsWith('-messages.ts'))) {
  if (!sourceOf(file).includes('protobuf.ts') && !sourceOf(file).includes('@quarry/network')) continue;
  const exported: Record<string, unknown> = await import(join(root, file));
  // A module namespace lists its exports alphabetically.
  const positionOf = (name: string): number => sourceOf(file).search(new RegExp(`export const ${name}\\b`));
  for (const [name, value] of Object.entries(exported).toSorted(([a], [b]) => positionOf(a) - positionOf(b))) {
    if (typeof value !== 'object' || value === null) continue;
    if ('proto' in value) collect(value as FieldType<unknown>, file);
    else for (const [key, part] of Object.entries(value)) if (part?.fields) collectPart(name, value, key, part, file);
  }
}

function collectPart(name: string, owner: object, key: string, message: AnyMessage, file: string): void {
  collect(message, file);
  const channel = 'number' in owner ? ` (channel ${String(owner.number)})` : '';
  messages.get(message)?.uses.push(`// The ${key} of ${name}${channel}.`);
}

function collect(type: FieldType<unknown>, file: string): void {
  const message = messageIn(type);
  if (!message || messages.has(message)) return;
  messages.set(message, { file, uses: [] });
  for (const field of message.fields) collect(field.type, file);
}

function messageIn(type: FieldType<unknown>): AnyMessage | undefined {
  return 'fields' in type ? (type as AnyMessage) : type.inner && messageIn(type.inner);
}

function protoFile(): string {
  const lines = [
    '// The messages that hosts exchange. Generated from the definitions in the files listed below, which also document',
    '// the limits and meaning of each field. To regenerate this file, run "npm test -- test/protocol -u".',
    'syntax = "proto3";',
    '',
    'package quarry;',
  ];
  let lastFile = '';
  for (const [{ proto, fields }, { file, uses }] of messages) {
    if (file !== lastFile) lines.push('', `// ${file}`);
    lastFile = file;
    const body = fields.map(({ name, number, type }) => `  ${type.proto} ${name} = ${number};`);
    lines.push('', ...uses, `message ${proto} {`, ...body, '}');
  }
  return `${lines.join('\n')}\n`;
}

test('quarry.proto is up to date, and protobufjs can parse it', async () => {
  const text = protoFile();
  // This throws if two messages have the same name or two fields have the same number.
  protobuf.parse(text).root.resolveAll();
  await expect(text).toMatchFileSnapshot('../packages/network/quarry.proto');
});

test('every message is defined in a file that these tests discover', () => {
  const found = new Set([...messages.keys()].map(({ proto }) => proto));
  const defined = sources
    .filter(usesProtobuf)
    .flatMap((file) => [...sourceOf(file).matchAll(/\bpb\.message(?:<.*?>)?\(\s*'(\w+)'/g)].map(([, name]) => name));
  expect(defined.length).toBeGreaterThan(20);
  expect(defined.filter((name) => !found.has(name ?? ''))).toEqual([]);
});

const image = imageOf('debian');
/** Valid structured values, which random bytes would never produce. */
const STRUCTURED = [encodeImageKey(image.key), encodeImageRecord(await recordOf(image, seederSigner))];

/**
 * Encodes a message with random values. The message definitions have no generators, so each field uses the first
 * candidate value that it accepts.
 */
function sampleOf(message: AnyMessage, random: Random): Uint8Array {
  const below = (limit: number): number => Math.floor(random.next() * limit);
  const writer = protobuf.Writer.create();
  for (const { number, type } of message.fields) {
    const nested = messageIn(type);
    const isNumber = /\b(.int64|bool)$/.test(type.proto);
    const candidates = (): readonly (number | Uint8Array)[] => {
      if (nested) return [sampleOf(nested, random)];
      if (isNumber) return [below(2 ** below(54)), below(256), 1, 0];
      const lengths = [below(70), 32, 64, 16, 1, 0];
      const plain = lengths.flatMap((n) => [random.bytes(n), Buffer.alloc(n, 'a'), new Uint8Array(n)]);
      return [...plain, ...STRUCTURED];
    };
    const count = type.proto.startsWith('repeated') ? below(3) : type.proto.startsWith('optional') ? below(2) : 1;
    for (let i = 0; i < count; i += 1) {
      const value = candidates().find((candidate) => accepts(type, candidate));
      if (typeof value === 'number') writer.uint32(number << 3).uint64(value);
      else if (value) writer.uint32((number << 3) | 2).bytes(value);
    }
  }
  return writer.finish();
}

function accepts(type: FieldType<unknown>, value: number | Uint8Array): boolean {
  const from = { bytes: () => value, uint64Number: () => value };
  try {
    type.read(from as never, typeof value === 'number' ? 0 : 2, undefined);
    return true;
  } catch {
    return false;
  }
}

function mutated(bytes: Uint8Array, random: Random): Uint8Array {
  const at = Math.floor(random.next() * bytes.length);
  const [before, after] = [bytes.subarray(0, at), bytes.subarray(at)];
  const choices = [
    [before],
    [before, random.bytes(1), after.subarray(1)],
    [before, Buffer.alloc(9, 0xff), after],
    [before, after.subarray(1)],
    [bytes, after],
  ];
  return Buffer.concat(choices[Math.floor(random.next() * choices.length)] ?? []);
}

test.for([...messages.keys()].map((message) => [message.proto, message] as const))(
  'the %s decoder accepts only input that round-trips, and rejects everything else as a bad message',
  ([, message]) => {
    const random = createSeededRandom(1);
    const isValid = (bytes: Uint8Array): boolean => {
      let value: unknown;
      try {
        value = message.decode(bytes);
      } catch (error) {
        if (isBadMessage(error)) return false;
        throw error;
      }
      const encoded = message.encode(value);
      if (Buffer.compare(message.encode(message.decode(encoded)), encoded) !== 0)
        throw new Error(`the value decoded from ${Buffer.from(bytes).toString('hex')} changes in a round trip`);
      return true;
    };
    const samples = Array.from({ length: 20 }, () => sampleOf(message, random)).filter(isValid);
    expect(samples).not.toEqual([]);
    for (const sample of samples) {
      for (let i = 0; i < 10; i += 1) isValid(mutated(sample, random));
      isValid(random.bytes(sample.length));
    }
  },
);
