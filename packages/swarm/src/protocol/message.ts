import { ByteReader } from '@quarry/content';
import type { PeerId } from '@quarry/content';
import { CodedError } from '@quarry/runtime';
import type { GossipVerdict, Network } from '../ports/network.ts';
import { SwarmError } from '../swarm-error.ts';
import { protocolLimits } from './protocols.ts';

/** Size of a proof that the asker knows a secret. */
export const PROOF_BYTES = 32;

/** Decodes one message that consists of all `bytes`. */
export function parseMessage<T>(what: string, bytes: Uint8Array, maxBytes: number, read: (r: ByteReader) => T): T {
  if (bytes.length > maxBytes) {
    throw new SwarmError(
      'SWARM_BAD_MESSAGE',
      `${what} has ${bytes.length} bytes, but at most ${maxBytes} are allowed`,
      {
        details: { what, bytes: bytes.length, maxBytes },
      },
    );
  }
  const reader = new ByteReader(bytes, what);
  try {
    const message = read(reader);
    reader.end();
    return message;
  } catch (cause) {
    if (!(cause instanceof CodedError)) throw cause;
    throw new SwarmError('SWARM_BAD_MESSAGE', cause.message, { details: cause.details, cause });
  }
}

/**
 * Subscribes to the messages of a topic. Each message is decoded once. Those that `decode` refuses are rejected.
 * `judge` decides whether to pass on and use the others. Default: always.
 */
export function subscribeTo<T>(
  network: Network,
  topic: string,
  decode: (bytes: Uint8Array) => T,
  listener: {
    readonly judge?: (value: T, author: PeerId) => GossipVerdict;
    readonly onMessage: (value: T, author: PeerId) => void;
  },
): () => void {
  /** A network calls `onMessage` right after `validate`, except if the author is no member yet. */
  let last: { readonly bytes: Uint8Array; readonly value: T } | undefined;
  return network.subscribe(topic, {
    validate({ author, bytes }) {
      try {
        const value = decode(bytes);
        last = { bytes, value };
        return listener.judge?.(value, author) ?? 'accept';
      } catch {
        return 'reject';
      }
    },
    onMessage({ author, bytes }) {
      const value = last?.bytes === bytes ? last.value : decode(bytes);
      last = undefined;
      listener.onMessage(value, author);
    },
  });
}

/** Text of at most `maxBytes`, without control characters. */
export function readText(reader: ByteReader, name: string, maxBytes: number): string {
  const text = reader.text();
  for (let i = 0; i < text.length; i += 1) {
    const code = text.charCodeAt(i);
    if (code < 0x20 || code === 0x7f) throw reader.malformed(`has a control character in its ${name}`);
  }
  if (Buffer.byteLength(text) > maxBytes) throw reader.malformed(`has a ${name} of over ${maxBytes} bytes`);
  return text;
}

export function readPeerId(reader: ByteReader): PeerId {
  const text = readText(reader, 'peer id', protocolLimits.maxPeerIdBytes);
  if (text === '') throw reader.malformed('has an empty peer id');
  return text as PeerId;
}

/** Reads a list with its length. Checks the length before reading anything. */
export function readList<T>(
  reader: ByteReader,
  name: string,
  options: { readonly max: number; readonly itemBytes: number },
  readItem: () => T,
): T[] {
  const count = reader.count(name, options.max, options.itemBytes);
  const items: T[] = [];
  for (let i = 0; i < count; i += 1) items.push(readItem());
  return items;
}

/** Reads the first byte of a message that has a version. */
export function readVersion(reader: ByteReader, known: number): void {
  const version = reader.u8();
  if (version !== known) throw reader.malformed(`has the unknown version ${version}`);
}
