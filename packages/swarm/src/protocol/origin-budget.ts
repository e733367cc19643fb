import { ByteWriter } from '@quarry/content';
import type { ByteReader } from '@quarry/content';
import { parseMessage } from './message.ts';
import { protocolLimits } from './protocols.ts';

/** The limit of the whole cluster on reads from the origin, or a part of it. Infinity: no limit. */
export interface OriginBudget {
  readonly bytesPerSecond: number;
  /** Maximum number of simultaneous reads. An integer. */
  readonly reads: number;
}

/** A request for a lease. Each one replaces all earlier requests of the same holder, to any grantor. */
export interface BudgetAsk {
  /** Grows with each request, also after a restart. A request that arrives after a later one is ignored. */
  readonly sequence: number;
  /** The token of the last answer from this grantor, or 0. The holder has stopped using earlier answers. */
  readonly token: number;
  /**
   * The holder lends its share of the budget (budget / members), until `promiseMs` after it received `token`. False: it
   * lends nothing here any more.
   */
  readonly lends: boolean;
  /** Number of simultaneous reads that the holder wants. 0: none. */
  readonly wantsReads: number;
  /** Number of reads that are running. */
  readonly heldReads: number;
  /** Whether it sends pieces over the link of the image store. True for seeders. */
  readonly sends: boolean;
  /** Maximum rate that it can use. Infinity: unknown. */
  readonly wantsBytesPerSecond: number;
}

/** A lease. `leaseMs` begins when the holder sent its request, and `promiseMs` when it receives this answer. */
export interface BudgetAnswer {
  /** Never 0. */
  readonly token: number;
  readonly leaseMs: number;
  /** Time for which the holder lends its share if it returns the token. */
  readonly promiseMs: number;
  readonly bytesPerSecond: number;
  /** The holder may start a read while fewer than this number are running. */
  readonly reads: number;
  /** Number of running reads that may continue. At least `reads`. */
  readonly keepReads: number;
  /** The whole budget, from the configuration of the grantor. It overrides that of the holder. */
  readonly budget: OriginBudget;
}

const LENDS = 1;
const SENDS = 2;
/** The largest limit. Higher ones are sent as unlimited. */
const MAX_LIMIT = Number.MAX_SAFE_INTEGER - 1;

/** Encodes a request for a part of the origin budget. */
export function encodeBudgetAsk(ask: BudgetAsk): Uint8Array {
  const writer = new ByteWriter(32);
  writer.varint(ask.sequence);
  writer.varint(ask.token);
  writer.u8((ask.lends ? LENDS : 0) | (ask.sends ? SENDS : 0));
  writer.varint(ask.wantsReads);
  writer.varint(ask.heldReads);
  writeLimit(writer, ask.wantsBytesPerSecond);
  return writer.finish();
}

export function decodeBudgetAsk(bytes: Uint8Array): BudgetAsk {
  return parseMessage('ask for a part of the origin budget', bytes, protocolLimits.maxBudgetBytes, (reader) => {
    const sequence = reader.varint();
    const token = reader.varint();
    const flags = reader.u8();
    if (flags > (LENDS | SENDS)) throw reader.malformed(`has the unknown flags ${flags}`);
    const lends = (flags & LENDS) !== 0;
    const [wantsReads, heldReads, wantsBytesPerSecond] = [reader.varint(), reader.varint(), readLimit(reader)];
    const sends = (flags & SENDS) !== 0;
    return { sequence, token, lends, wantsReads, heldReads, sends, wantsBytesPerSecond };
  });
}

/** Encodes a lease, which may be empty. */
export function encodeBudgetAnswer(answer: BudgetAnswer): Uint8Array {
  const writer = new ByteWriter(48);
  writer.varint(answer.token);
  writer.varint(answer.leaseMs);
  writer.varint(answer.promiseMs);
  writeLimit(writer, answer.bytesPerSecond);
  writeLimit(writer, answer.reads);
  writeLimit(writer, answer.keepReads);
  writeLimit(writer, answer.budget.bytesPerSecond);
  writeLimit(writer, answer.budget.reads);
  return writer.finish();
}

export function decodeBudgetAnswer(bytes: Uint8Array): BudgetAnswer {
  const { maxBudgetBytes, maxBudgetMs } = protocolLimits;
  return parseMessage('lease of the origin budget', bytes, maxBudgetBytes, (reader) => {
    const token = reader.varint();
    if (token === 0) throw reader.malformed('has no token');
    const [leaseMs, promiseMs] = [reader.varint(), reader.varint()];
    if (Math.max(leaseMs, promiseMs) > maxBudgetMs) throw reader.malformed(`lasts over ${maxBudgetMs} ms`);
    const [bytesPerSecond, reads, keepReads] = [readLimit(reader), readLimit(reader), readLimit(reader)];
    if (keepReads < reads) throw reader.malformed('keeps fewer reads than it grants');
    const budget = { bytesPerSecond: readLimit(reader), reads: readLimit(reader) };
    return { token, leaseMs, promiseMs, bytesPerSecond, reads, keepReads, budget };
  });
}

/** 0: no limit. Otherwise the number plus one. */
function writeLimit(writer: ByteWriter, limit: number): void {
  writer.varint(limit > MAX_LIMIT ? 0 : Math.floor(limit) + 1);
}

function readLimit(reader: ByteReader): number {
  const value = reader.varint();
  return value === 0 ? Infinity : value - 1;
}
