import { hash } from 'node:crypto';
import { ByteWriter } from '@quarry/content';
import type { ByteReader, PeerId } from '@quarry/content';
import type { Role } from '../scheduler/fetch-events.ts';
import { parseMessage, readList, readPeerId, readText, readVersion } from './message.ts';
import { protocolLimits } from './protocols.ts';

/** The announcement of a member, in gossip (topic `members`) and in a hello. */
export interface MemberRecord {
  readonly peer: PeerId;
  readonly role: Role;
  /** Rack or availability zone. Empty: unknown. */
  readonly zone: string;
  /** Name of the host, for people. Empty: unknown. */
  readonly host: string;
  /** At most 16 multiaddrs that accept connections. Empty if the node only dials. */
  readonly addresses: readonly string[];
  /** Higher in each record, also after a restart. */
  readonly sequence: number;
  /** Unix milliseconds of the sender's clock, for people. No decision depends on it. */
  readonly sentAtMs: number;
  /** Validity after its arrival. 0: the member is leaving. */
  readonly ttlMs: number;
}

const VERSION = 1;
const ROLES: readonly Role[] = ['node', 'seeder'];
const WHAT = 'member record';

export function encodeMemberRecord(record: MemberRecord): Uint8Array {
  const writer = new ByteWriter();
  writer.u8(VERSION);
  writer.u8(ROLES.indexOf(record.role));
  writer.text(record.peer);
  writer.text(record.zone);
  writer.text(record.host);
  writer.varint(record.addresses.length);
  for (const address of record.addresses) writer.text(address);
  writer.varint(record.sequence);
  writer.varint(record.sentAtMs);
  writer.varint(record.ttlMs);
  return writer.finish();
}

export function decodeMemberRecord(bytes: Uint8Array): MemberRecord {
  return parseMessage(WHAT, bytes, protocolLimits.maxMemberBytes, readMemberRecord);
}

function readMemberRecord(reader: ByteReader): MemberRecord {
  const { maxZoneBytes, maxAddresses, maxAddressBytes, maxTtlMs } = protocolLimits;
  readVersion(reader, VERSION);
  const role = ROLES[reader.u8()];
  if (role === undefined) throw reader.malformed('has an unknown role');
  const peer = readPeerId(reader);
  const zone = readText(reader, 'zone', maxZoneBytes);
  const host = readText(reader, 'host name', maxAddressBytes);
  const addresses = readList(reader, 'addresses', { max: maxAddresses, itemBytes: 1 }, () =>
    readText(reader, 'address', maxAddressBytes),
  );
  const sequence = reader.varint();
  const sentAtMs = reader.varint();
  const ttlMs = reader.varint();
  if (ttlMs > maxTtlMs) throw reader.malformed(`lives for ${ttlMs} ms, over the limit of ${maxTtlMs}`);
  return { peer, role, zone, host, addresses, sequence, sentAtMs, ttlMs };
}

/** A member that started within this time asks others for all members. So they need not announce themselves to it. */
const NEWCOMER_MS = 60_000;

/** Compares two times of the member's own clock, because the sequence begins at its start. */
export function isNewcomer({ sequence, sentAtMs }: MemberRecord): boolean {
  return sentAtMs - sequence / 1000 < NEWCOMER_MS;
}

/** Addresses of another member. They are unverified, but a peer that answers there proves its identity. */
export interface MemberHint {
  readonly peer: PeerId;
  readonly addresses: readonly string[];
}

/** The answer to a hello. The request is the member record of the asker. */
export interface HelloAnswer {
  readonly record: MemberRecord;
  readonly hints: readonly MemberHint[];
}

export function encodeHelloAnswer(answer: HelloAnswer): Uint8Array {
  const writer = new ByteWriter();
  writer.sized(encodeMemberRecord(answer.record));
  writer.varint(answer.hints.length);
  for (const hint of answer.hints) {
    writer.text(hint.peer);
    writer.varint(hint.addresses.length);
    for (const address of hint.addresses) writer.text(address);
  }
  return writer.finish();
}

export function decodeHelloAnswer(bytes: Uint8Array): HelloAnswer {
  const { maxHelloBytes, maxMemberBytes, maxHints, maxAddresses, maxAddressBytes } = protocolLimits;
  return parseMessage('answer to a hello', bytes, maxHelloBytes, (reader) => {
    const record = decodeMemberRecord(reader.sized('record', maxMemberBytes));
    const hints = readList(reader, 'hints', { max: maxHints, itemBytes: 3 }, () => ({
      peer: readPeerId(reader),
      addresses: readList(reader, 'addresses', { max: maxAddresses, itemBytes: 1 }, () =>
        readText(reader, 'address', maxAddressBytes),
      ),
    }));
    return { record, hints };
  });
}

/** Maximum size of the length before a record. */
const COUNT_BYTES = 5;

/** The members that a node knows, as many as fit. `ttlMs` of each record is the remaining time. */
export function encodeKnownMembers(members: readonly MemberRecord[]): Uint8Array {
  const records: Uint8Array[] = [];
  let bytes = COUNT_BYTES;
  for (const member of members) {
    const record = encodeMemberRecord(member);
    bytes += COUNT_BYTES + record.length;
    if (bytes > protocolLimits.maxKnownMembersBytes) break;
    records.push(record);
  }
  const writer = new ByteWriter(bytes);
  writer.varint(records.length);
  for (const record of records) writer.sized(record);
  return writer.finish();
}

export function decodeKnownMembers(bytes: Uint8Array): MemberRecord[] {
  const { maxKnownMembersBytes, maxMemberBytes } = protocolLimits;
  return parseMessage('list of members', bytes, maxKnownMembersBytes, (reader) =>
    readList(reader, 'members', { max: maxKnownMembersBytes, itemBytes: 2 }, () =>
      decodeMemberRecord(reader.sized('record', maxMemberBytes)),
    ),
  );
}

const NAME_BYTES = 8;

/** Identifies a peer in few bytes: the first 8 bytes of the SHA-256 of its id, in hexadecimal. */
export type ShortPeerName = string & { readonly brand: 'ShortPeerName' };

export function shortPeerName(peer: PeerId): ShortPeerName {
  return hash('sha256', peer).slice(0, NAME_BYTES * 2) as ShortPeerName;
}

/** Asks a seeder which of these peers are connected to it. */
export function encodeGetPresent(names: readonly ShortPeerName[]): Uint8Array {
  const writer = new ByteWriter(4 + names.length * NAME_BYTES);
  writer.varint(names.length);
  for (const name of names) writer.raw(Buffer.from(name, 'hex'));
  return writer.finish();
}

export function decodeGetPresent(bytes: Uint8Array): ShortPeerName[] {
  const { maxPresentMembers, maxPresentBytes } = protocolLimits;
  return parseMessage('question for present members', bytes, maxPresentBytes, (reader) =>
    readList(
      reader,
      'peers',
      { max: maxPresentMembers, itemBytes: NAME_BYTES },
      () => Buffer.from(reader.view(NAME_BYTES)).toString('hex') as ShortPeerName,
    ),
  );
}

/** One answer for each peer, in the order of the question. */
export function encodePresent(answers: readonly boolean[]): Uint8Array {
  const bits = new Uint8Array(Math.ceil(answers.length / 8));
  for (const [i, isPresent] of answers.entries()) if (isPresent) bits[i >> 3] = (bits[i >> 3] ?? 0) | (1 << (i & 7));
  const writer = new ByteWriter(4 + bits.length);
  writer.varint(answers.length);
  writer.raw(bits);
  return writer.finish();
}

export function decodePresent(bytes: Uint8Array): boolean[] {
  const { maxPresentMembers, maxPresentBytes } = protocolLimits;
  return parseMessage('answer about present members', bytes, maxPresentBytes, (reader) => {
    const count = reader.count('answers', maxPresentMembers, 0);
    const bits = reader.view(Math.ceil(count / 8));
    const answers = Array.from({ length: count }, (_, i) => (((bits[i >> 3] ?? 0) >> (i & 7)) & 1) === 1);
    if (count % 8 !== 0 && (bits.at(-1) ?? 0) >> (count % 8) !== 0) throw reader.malformed('has bits after its end');
    return answers;
  });
}

/** Announces that a member is lost (topic `suspects`). A member that is alive then announces itself. */
export interface Suspicion {
  readonly peer: PeerId;
  /** Sequence number of the last member record that the author knows. */
  readonly sequence: number;
}

const MAX_SUSPICION_BYTES = 1 + 2 + protocolLimits.maxPeerIdBytes + 10;

export function encodeSuspicion({ peer, sequence }: Suspicion): Uint8Array {
  const writer = new ByteWriter(64);
  writer.u8(VERSION);
  writer.text(peer);
  writer.varint(sequence);
  return writer.finish();
}

export function decodeSuspicion(bytes: Uint8Array): Suspicion {
  return parseMessage('suspicion', bytes, MAX_SUSPICION_BYTES, (reader) => {
    readVersion(reader, VERSION);
    return { peer: readPeerId(reader), sequence: reader.varint() };
  });
}
