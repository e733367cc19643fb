import { ByteWriter, isSignedBy } from '@quarry/content';
import type { ByteReader, PeerId, Signer } from '@quarry/content';
import type { OriginBudget } from './origin-budget.ts';
import { parseMessage, readList, readPeerId, readText, readVersion } from './message.ts';
import { protocolLimits } from './protocols.ts';

/** A setting that an operator changes for the whole cluster. */
export type OrderWord =
  /** Overrides the origin budget in the configuration of all members. */
  | { readonly kind: 'budget'; readonly budget: OriginBudget }
  /** Each member uses the origin budget in its own configuration again. */
  | { readonly kind: 'configuredBudget' }
  | { readonly kind: 'ban'; readonly peer: PeerId; readonly reason: string }
  | { readonly kind: 'unban'; readonly peer: PeerId }
  /** Only the current members may connect, and those that are unbanned later. */
  | { readonly kind: 'lock' }
  | { readonly kind: 'unlock' };

/**
 * A signed change of a setting. The latest one about a subject counts. Each member's configuration names the issuers
 * that it trusts.
 */
export interface Order {
  readonly word: OrderWord;
  /** Unix milliseconds of the issuer's clock. Higher than in all known orders on the subject. */
  readonly issuedAtMs: number;
  /** The raw Ed25519 key of the issuer, 32 bytes. */
  readonly issuer: Uint8Array;
  /** Signature of `quarry order` and all fields before this one. 64 bytes. */
  readonly signature: Uint8Array;
}

const WHAT = 'order';
const CONTEXT = new TextEncoder().encode('quarry order\n');
const VERSION = 1;
const KINDS: readonly OrderWord['kind'][] = ['budget', 'configuredBudget', 'ban', 'unban', 'lock', 'unlock'];
const KEY_BYTES = 32;
const SIGNATURE_BYTES = 64;
/** Minimum size of an order. */
const MIN_ORDER_BYTES = 3 + KEY_BYTES + SIGNATURE_BYTES;
const MAX_LIMIT = Number.MAX_SAFE_INTEGER - 1;

/** The subject of the order. Only one order counts for each subject. */
export function subjectOf({ word }: Pick<Order, 'word'>): string {
  if ('peer' in word) return `peer ${word.peer}`;
  return word.kind === 'lock' || word.kind === 'unlock' ? 'lock' : 'budget';
}

export async function signOrder(fields: Pick<Order, 'word' | 'issuedAtMs'>, signer: Signer): Promise<Order> {
  const issuer = new Uint8Array(signer.publicKey);
  const signature = await signer.sign(signedBytes({ ...fields, issuer }));
  return { ...fields, issuer, signature };
}

/** Verifies the signature. The caller decides whether to trust the issuer. */
export function isGenuine(order: Order): boolean {
  return isSignedBy(order.issuer, signedBytes(order), order.signature);
}

export function encodeOrder(order: Order): Uint8Array {
  const writer = new ByteWriter(192);
  writeOrder(writer, order);
  return writer.finish();
}

/** @throws SwarmError SWARM_BAD_MESSAGE */
export function decodeOrder(bytes: Uint8Array): Order {
  return parseMessage(WHAT, bytes, protocolLimits.maxOrderBytes, readOrder);
}

/** Encodes at most `maxOrders` orders. */
export function encodeOrders(orders: readonly Order[]): Uint8Array {
  const writer = new ByteWriter();
  writer.varint(orders.length);
  for (const order of orders) writeOrder(writer, order);
  return writer.finish();
}

/** @throws SwarmError SWARM_BAD_MESSAGE */
export function decodeOrders(bytes: Uint8Array): readonly Order[] {
  const { maxOrders, maxOrdersBytes } = protocolLimits;
  return parseMessage('list of orders', bytes, maxOrdersBytes, (reader) =>
    readList(reader, 'orders', { max: maxOrders, itemBytes: MIN_ORDER_BYTES }, () => readOrder(reader)),
  );
}

function writeOrder(writer: ByteWriter, order: Order): void {
  writeStatement(writer, order);
  writer.raw(order.signature);
}

function signedBytes(order: Omit<Order, 'signature'>): Uint8Array {
  const writer = new ByteWriter(192);
  writeStatement(writer, order);
  return Buffer.concat([CONTEXT, writer.finish()]);
}

function writeStatement(writer: ByteWriter, { word, issuedAtMs, issuer }: Omit<Order, 'signature'>): void {
  writer.u8(VERSION);
  writer.u8(KINDS.indexOf(word.kind));
  writer.varint(issuedAtMs);
  writer.raw(issuer);
  if (word.kind === 'budget') {
    writeLimit(writer, word.budget.bytesPerSecond);
    writeLimit(writer, word.budget.reads);
  } else if ('peer' in word) {
    writer.text(word.peer);
    if (word.kind === 'ban') writer.text(word.reason);
  }
}

function readOrder(reader: ByteReader): Order {
  readVersion(reader, VERSION);
  const number = reader.u8();
  const kind = KINDS[number];
  if (kind === undefined) throw reader.malformed(`is of the unknown kind ${number}`);
  const issuedAtMs = reader.varint();
  const issuer = reader.copy(KEY_BYTES);
  const word = readWord(reader, kind);
  return { word, issuedAtMs, issuer, signature: reader.copy(SIGNATURE_BYTES) };
}

function readWord(reader: ByteReader, kind: OrderWord['kind']): OrderWord {
  switch (kind) {
    case 'budget':
      return { kind, budget: { bytesPerSecond: readLimit(reader), reads: readLimit(reader) } };
    case 'configuredBudget':
    case 'lock':
    case 'unlock':
      return { kind };
    case 'ban':
      return { kind, peer: readPeerId(reader), reason: readText(reader, 'reason', protocolLimits.maxReasonBytes) };
    case 'unban':
      return { kind, peer: readPeerId(reader) };
  }
}

/** 0: no limit. Otherwise the limit, which is at least 1. */
function writeLimit(writer: ByteWriter, limit: number): void {
  writer.varint(limit > MAX_LIMIT ? 0 : Math.max(1, Math.floor(limit)));
}

function readLimit(reader: ByteReader): number {
  const value = reader.varint();
  return value === 0 ? Infinity : value;
}

/** Requests information from a member: the name of a view, and a query. */
export interface ViewAsk {
  readonly view: string;
  /** JSON. */
  readonly query: unknown;
}

const MAX_NAME_BYTES = 32;
/** The name with its length, and the query. */
export const MAX_VIEW_ASK_BYTES: number = 1 + MAX_NAME_BYTES + protocolLimits.maxViewQueryBytes;

/** @throws TypeError for an invalid name or a query that is no JSON; RangeError over the limit */
export function encodeViewAsk({ view, query }: ViewAsk): Uint8Array {
  if (view === '' || Buffer.byteLength(view) > MAX_NAME_BYTES)
    throw new TypeError(`a view's name has 1 to ${MAX_NAME_BYTES} bytes, not ${Buffer.byteLength(view)}`);
  const body = jsonBytes(query);
  if (body.length > protocolLimits.maxViewQueryBytes)
    throw new RangeError(`a view's query has ${body.length} bytes, over ${protocolLimits.maxViewQueryBytes}`);
  const writer = new ByteWriter(1 + MAX_NAME_BYTES + body.length);
  writer.text(view);
  writer.raw(body);
  return writer.finish();
}

export function decodeViewAsk(bytes: Uint8Array): ViewAsk {
  return parseMessage('question for a view', bytes, MAX_VIEW_ASK_BYTES, (reader): ViewAsk => {
    const view = readText(reader, 'name', MAX_NAME_BYTES);
    if (view === '') throw reader.malformed('has an empty name');
    const query = parseJson(reader.view(reader.remaining));
    if (query === undefined) throw reader.malformed('has a query that is not JSON');
    return { view, query: query.value };
  });
}

/** Undefined if the answer is too long. */
export function encodeView(value: unknown): Uint8Array | undefined {
  const bytes = jsonBytes(value);
  return bytes.length > protocolLimits.maxViewBytes ? undefined : bytes;
}

export function decodeView(bytes: Uint8Array): unknown {
  return parseMessage('view', bytes, protocolLimits.maxViewBytes, (reader) => {
    const answer = parseJson(reader.view(reader.remaining));
    if (answer === undefined) throw reader.malformed('is not JSON');
    return answer.value;
  });
}

/** Only accepts the format of JSON.stringify, so that each value has exactly one encoding. */
function parseJson(bytes: Uint8Array): { readonly value: unknown } | undefined {
  try {
    const text = new TextDecoder('utf-8', { fatal: true, ignoreBOM: true }).decode(bytes);
    const value: unknown = JSON.parse(text);
    return JSON.stringify(value) === text ? { value } : undefined;
  } catch (error) {
    if (error instanceof SyntaxError || error instanceof TypeError) return undefined;
    throw error;
  }
}

function jsonBytes(value: unknown): Uint8Array {
  const text: unknown = JSON.stringify(value);
  if (typeof text !== 'string') throw new TypeError('a view is JSON');
  return new TextEncoder().encode(text);
}
