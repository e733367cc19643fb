import { ByteWriter, idBytes, packIdFrom } from '@quarry/content';
import type { PackId } from '@quarry/content';
import { parseMessage, readList } from './message.ts';
import { protocolLimits } from './protocols.ts';
import { readAskedPacks, writeAskedPacks } from './piece-messages.ts';
import type { AskedPack } from './piece-messages.ts';
import { writePackHaves, readPackHaves } from './haves-message.ts';
import type { PackHave } from './haves-message.ts';

/** Asks which chunks of these packs a node has. The answer omits packs of which it has nothing. */
export function encodeGetHaves(packs: readonly PackId[]): Uint8Array {
  const writer = new ByteWriter(8 + packs.length * 32);
  writer.varint(packs.length);
  for (const pack of packs) writer.raw(idBytes(pack));
  return writer.finish();
}

export function decodeGetHaves(bytes: Uint8Array): PackId[] {
  const { maxGetHavesPacks } = protocolLimits;
  return parseMessage('request for haves', bytes, maxGetHavesPacks * 32 + 8, (reader) =>
    readList(reader, 'packs', { max: maxGetHavesPacks, itemBytes: 32 }, () => packIdFrom(reader.view(32))),
  );
}

/** The answer to a report of changes: the packs that this node no longer wants, and its own changes. */
export interface HavesExchange extends HavesAnswer {
  readonly unwanted: readonly PackId[];
}

export function encodeHavesExchange({ unwanted, sequence, packs }: HavesExchange): Uint8Array {
  const writer = new ByteWriter(24 + unwanted.length * 32 + packs.length * 72);
  writer.varint(unwanted.length);
  for (const pack of unwanted) writer.raw(idBytes(pack));
  writer.varint(sequence);
  writePackHaves(writer, packs);
  return writer.finish();
}

export function decodeHavesExchange(bytes: Uint8Array): HavesExchange {
  const { maxGetHavesPacks, maxHavesPacks, maxExchangeBytes } = protocolLimits;
  return parseMessage('answer to news of haves', bytes, maxExchangeBytes, (reader) => ({
    unwanted: readList(reader, 'packs', { max: maxGetHavesPacks, itemBytes: 32 }, () => packIdFrom(reader.view(32))),
    sequence: reader.varint(),
    packs: readPackHaves(reader, maxHavesPacks),
  }));
}

/** `sequence`: the number of the last published message. The answer is at least as new. */
export interface HavesAnswer {
  readonly sequence: number;
  readonly packs: readonly PackHave[];
}

export function encodeHavesAnswer({ sequence, packs }: HavesAnswer): Uint8Array {
  const writer = new ByteWriter(16 + packs.length * 72);
  writer.varint(sequence);
  writePackHaves(writer, packs);
  return writer.finish();
}

export function decodeHavesAnswer(bytes: Uint8Array): HavesAnswer {
  const { maxGetHavesPacks, maxHavesBytes } = protocolLimits;
  return parseMessage('answer about haves', bytes, maxHavesBytes, (reader) => ({
    sequence: reader.varint(),
    packs: readPackHaves(reader, maxGetHavesPacks),
  }));
}

/** Asks a node what it needs, and what it has of these packs. Sent by a seeder that wants to stop. */
export function encodeGetNeeds(packs: readonly PackId[]): Uint8Array {
  return encodeGetHaves(packs);
}

export function decodeGetNeeds(bytes: Uint8Array): PackId[] {
  const { maxNeedsPacks } = protocolLimits;
  return parseMessage('request for needs', bytes, maxNeedsPacks * 32 + 8, (reader) =>
    readList(reader, 'packs', { max: maxNeedsPacks, itemBytes: 32 }, () => packIdFrom(reader.view(32))),
  );
}

/**
 * Contains the packs that the node needs, and then the requested ones. `need` includes chunks that other nodes have.
 */
export function encodeNeedsAnswer(packs: readonly AskedPack[]): Uint8Array {
  const writer = new ByteWriter(8 + packs.length * 112);
  writeAskedPacks(writer, packs);
  return writer.finish();
}

export function decodeNeedsAnswer(bytes: Uint8Array): AskedPack[] {
  const { maxNeedsPacks, maxNeedsBytes } = protocolLimits;
  return parseMessage('answer about needs', bytes, maxNeedsBytes, (reader) => readAskedPacks(reader, maxNeedsPacks));
}
