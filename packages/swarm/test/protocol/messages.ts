import { imageLocatorFrom, imageRef, manifestIdFrom, packLocator } from '@quarry/content';
import fc from 'fast-check';
import { decodeBulkAsk, decodeBulkOffer, encodeBulkAsk, encodeBulkOffer } from '../../src/protocol/bulk-offer.ts';
import {
  decodeAsk,
  decodeAskAnswer,
  encodeAsk,
  encodeAskRefusal,
  encodeGivenHead,
  decodeGetPiece,
  decodePieceAnswer,
  encodeGetPiece,
  encodePieceHead,
  encodePieceRefusal,
} from '../../src/protocol/piece-messages.ts';
import {
  decodeBlobAnswer,
  decodeGetBlob,
  encodeBlobHead,
  encodeBlobRefusal,
  encodeGetBlob,
  decodeFindRecords,
  decodeListRecords,
  decodeRecordsAnswer,
  encodeFindRecords,
  encodeListRecords,
  encodeRecordsAnswer,
} from '../../src/protocol/record-messages.ts';
import { decodeHavesMessage, encodeHavesMessage } from '../../src/protocol/haves-message.ts';
import {
  decodeGetHaves,
  decodeHavesAnswer,
  decodeHavesExchange,
  encodeGetHaves,
  encodeHavesAnswer,
  encodeHavesExchange,
  decodeGetNeeds,
  decodeNeedsAnswer,
  encodeGetNeeds,
  encodeNeedsAnswer,
} from '../../src/protocol/get-haves.ts';
import {
  decodeGetTicket,
  decodeTicketAnswer,
  encodeGetTicket,
  encodeTicketAnswer,
  decodeImagesMessage,
  encodeImagesMessage,
  decodeGetKnownImages,
  decodeKnownImages,
  encodeGetKnownImages,
  encodeKnownImages,
} from '../../src/protocol/image-messages.ts';
import {
  decodeHelloAnswer,
  encodeHelloAnswer,
  decodeSuspicion,
  encodeSuspicion,
  decodeKnownMembers,
  encodeKnownMembers,
  decodeMemberRecord,
  encodeMemberRecord,
  decodeGetPresent,
  decodePresent,
  encodeGetPresent,
  encodePresent,
  shortPeerName,
} from '../../src/protocol/member-messages.ts';
import {
  decodeOrder,
  decodeOrders,
  encodeOrder,
  encodeOrders,
  decodeView,
  decodeViewAsk,
  encodeView,
  encodeViewAsk,
} from '../../src/protocol/operator-messages.ts';
import {
  decodeHoldMessage,
  decodeHoldReply,
  encodeHoldMessage,
  encodeHoldReply,
  decodeSteerMessage,
  encodeSteerMessage,
} from '../../src/protocol/hold-messages.ts';
import {
  decodeReaderAnswer,
  decodeReaderAsk,
  encodeReaderAnswer,
  encodeReaderAsk,
  decodeSealedAsk,
  encodeSealedAsk,
} from '../../src/protocol/reader-messages.ts';
import {
  decodeBudgetAnswer,
  decodeBudgetAsk,
  encodeBudgetAnswer,
  encodeBudgetAsk,
} from '../../src/protocol/origin-budget.ts';
import {
  bytes32,
  packArb,
  peerArb,
  havesArb,
  addressesArb,
  sequenceArb,
  memberArb,
  jsonArb,
  orderArb,
  budgetAskArb,
  budgetAnswerArb,
  provenPackArb,
  uniquePacks,
  askedPacksArb,
  encodingArb,
  bodyArb,
  pieceArb,
  someRecords,
  someTicket,
  heldImages,
  newsArb,
  joined,
} from './message-parts.ts';

/** One message of the protocol: something of its kind, and how it becomes bytes and itself again. */
export interface MessageKind {
  readonly name: string;
  readonly arbitrary: fc.Arbitrary<unknown>;
  readonly encode: (message: never) => Uint8Array;
  readonly decode: (bytes: Uint8Array) => unknown;
  /** What a message means whose last field, which may be missing, is cut off. */
  readonly withoutEnd: ((message: never) => unknown) | undefined;
}

const kind = <T>(
  name: string,
  arbitrary: fc.Arbitrary<T>,
  encode: (message: T) => Uint8Array,
  decode: (bytes: Uint8Array) => unknown,
  withoutEnd?: (message: T) => unknown,
): MessageKind => ({
  name,
  arbitrary,
  encode: encode as MessageKind['encode'],
  decode,
  withoutEnd: withoutEnd as MessageKind['withoutEnd'],
});

export const messageKinds: readonly MessageKind[] = [
  kind('member record', memberArb, encodeMemberRecord, decodeMemberRecord),
  kind('list of members', fc.array(memberArb, { maxLength: 5 }), encodeKnownMembers, decodeKnownMembers),
  kind(
    'question for present members',
    fc.array(peerArb.map(shortPeerName), { maxLength: 5 }),
    encodeGetPresent,
    decodeGetPresent,
  ),
  kind('answer about present members', fc.array(fc.boolean(), { maxLength: 20 }), encodePresent, decodePresent),
  kind('suspicion', fc.record({ peer: peerArb, sequence: sequenceArb }), encodeSuspicion, decodeSuspicion),
  kind(
    'answer to a hello',
    fc.record({
      record: memberArb,
      hints: fc.array(fc.record({ peer: peerArb, addresses: addressesArb }), { maxLength: 4 }),
    }),
    encodeHelloAnswer,
    decodeHelloAnswer,
  ),
  kind(
    'haves message',
    fc.record({
      sequence: sequenceArb,
      packs: havesArb,
      wants: fc.option(fc.array(fc.constantFrom('0123456789abcdef', 'ffffffffffffffff'), { maxLength: 3 }), {
        nil: undefined,
      }),
    }),
    encodeHavesMessage,
    decodeHavesMessage,
  ),
  kind('request for haves', fc.array(packArb, { maxLength: 5 }), encodeGetHaves, decodeGetHaves),
  kind(
    'answer about haves',
    fc.record({ sequence: sequenceArb, packs: havesArb }),
    encodeHavesAnswer,
    decodeHavesAnswer,
  ),
  kind(
    'answer to news of haves',
    fc.record({ unwanted: fc.array(packArb, { maxLength: 3 }), sequence: sequenceArb, packs: havesArb }),
    encodeHavesExchange,
    decodeHavesExchange,
  ),
  kind('request for a piece', pieceArb, encodeGetPiece, decodeGetPiece),
  kind(
    'request for a piece of a private pack',
    fc.tuple(pieceArb, bytes32).map(([piece, proof]) => ({ ...piece, proof })),
    encodeGetPiece,
    decodeGetPiece,
    ({ pack, piece, mask }) => ({ pack, piece, mask }),
  ),
  kind(
    'piece',
    fc.tuple(encodingArb, bodyArb).map(([encoding, body]) => ({ kind: 'piece' as const, encoding, body })),
    ({ encoding, body }) => joined(encodePieceHead(encoding), body),
    decodePieceAnswer,
  ),
  kind(
    'refusal of a piece',
    fc.oneof(
      fc.nat(1000).map((queueLength) => ({ kind: 'busy' as const, queueLength })),
      fc.constantFrom({ kind: 'absent' as const }, { kind: 'refused' as const }),
    ),
    encodePieceRefusal,
    decodePieceAnswer,
  ),
  kind(
    'ask',
    fc.record({
      packs: askedPacksArb,
      distrusts: fc.array(peerArb, { maxLength: 3 }),
      arriving: fc.nat(127),
      isFast: fc.boolean(),
    }),
    encodeAsk,
    decodeAsk,
  ),
  kind(
    'ask that names private packs',
    fc.record({
      packs: fc.tuple(provenPackArb, askedPacksArb, fc.array(provenPackArb, { maxLength: 2 })).map(uniquePacks),
      distrusts: fc.array(peerArb, { maxLength: 3 }),
      arriving: fc.nat(127),
      isFast: fc.boolean(),
    }),
    encodeAsk,
    decodeAsk,
    ({ packs, ...rest }) => ({ packs: packs.map((asked) => ({ ...asked, proof: undefined })), ...rest }),
  ),
  kind(
    'given piece',
    fc.tuple(encodingArb, pieceArb, fc.nat(255), bodyArb).map(([encoding, piece, more, body]) => ({
      kind: 'given' as const,
      encoding,
      ...piece,
      more: encoding === 'plain' ? more : 0,
      body,
    })),
    (given) => joined(encodeGivenHead(given), given.body),
    decodeAskAnswer,
  ),
  kind(
    'refusal of an ask',
    fc.oneof(
      fc.nat(1000).map((ahead) => ({ kind: 'wait' as const, ahead })),
      havesArb.map((lacking) => ({ kind: 'dry' as const, lacking })),
    ),
    encodeAskRefusal,
    decodeAskAnswer,
  ),
  kind('request for needs', fc.array(packArb, { maxLength: 5 }), encodeGetNeeds, decodeGetNeeds),
  kind('answer about needs', askedPacksArb, encodeNeedsAnswer, decodeNeedsAnswer),
  kind('ask for a part of the origin budget', budgetAskArb, encodeBudgetAsk, decodeBudgetAsk),
  kind('lease of the origin budget', budgetAnswerArb, encodeBudgetAnswer, decodeBudgetAnswer),
  kind(
    'request for a blob',
    fc.oneof(
      fc.record({ id: bytes32, insists: fc.boolean() }),
      fc.record({ id: bytes32, insists: fc.boolean(), proof: bytes32 }),
      fc.record({ id: bytes32, insists: fc.boolean(), ticket: fc.uint8Array({ maxLength: 320 }) }),
    ),
    encodeGetBlob,
    decodeGetBlob,
  ),
  kind(
    'request for a ticket',
    fc.record({ locator: bytes32.map(imageLocatorFrom), proof: bytes32 }),
    encodeGetTicket,
    decodeGetTicket,
  ),
  kind(
    'answer with a ticket',
    fc.option(
      fc.constantFrom(...someRecords).map((record) => ({ record, ticket: someTicket })),
      { nil: undefined },
    ),
    encodeTicketAnswer,
    decodeTicketAnswer,
  ),
  kind(
    'request about sealed parts',
    fc.oneof(
      fc.record({ kind: fc.constant('get' as const), locator: bytes32.map(imageLocatorFrom), index: fc.nat(255) }),
      fc.record({ kind: fc.constant('put' as const), locator: bytes32.map(imageLocatorFrom), body: bodyArb }),
    ),
    encodeSealedAsk,
    decodeSealedAsk,
  ),
  kind(
    'request to hold an image',
    fc.oneof(
      fc.constantFrom(...heldImages).map((image) => ({ kind: 'hold' as const, ...image })),
      bytes32.map((id) => ({ kind: 'status' as const, manifest: manifestIdFrom(id) })),
    ),
    encodeHoldMessage,
    decodeHoldMessage,
  ),
  kind(
    'answer about holding an image',
    fc.oneof(
      fc.constantFrom({ kind: 'accepted' as const }, { kind: 'absent' as const }),
      fc.constantFrom('', 'no room', 'x'.repeat(255)).map((reason) => ({ kind: 'refused' as const, reason })),
      fc.record({
        kind: fc.constantFrom('fetching' as const, 'complete' as const, 'failed' as const),
        wantedBytes: sequenceArb,
        presentBytes: sequenceArb,
      }),
    ),
    encodeHoldReply,
    decodeHoldReply,
  ),
  kind(
    'question about the reader of an image',
    fc.oneof(
      fc.record({
        kind: fc.constant('who' as const),
        locator: bytes32.map(imageLocatorFrom),
        instead: fc.option(peerArb, { nil: undefined }),
      }),
      fc.record({
        kind: fc.constant('progress' as const),
        locator: bytes32.map(imageLocatorFrom),
        proof: bytes32,
        knownPacks: sequenceArb,
      }),
    ),
    encodeReaderAsk,
    decodeReaderAsk,
  ),
  kind(
    'answer about the reader of an image',
    fc.oneof(
      fc.constant({ kind: 'absent' as const }),
      peerArb.map((peer) => ({ kind: 'reader' as const, peer })),
      fc.record({
        kind: fc.constant('reading' as const),
        idleMs: sequenceArb,
        packs: fc.array(
          fc.oneof(
            packArb.map((id) => ({ id, secret: undefined })),
            bytes32.map((secret) => ({ id: packLocator(secret), secret })),
          ),
          { maxLength: 4 },
        ),
      }),
    ),
    encodeReaderAnswer,
    decodeReaderAnswer,
  ),
  kind(
    'word on an image that is held',
    fc.oneof(
      fc.record({
        kind: fc.constant('pace' as const),
        manifest: bytes32.map(manifestIdFrom),
        bytesPerSecond: fc.oneof(fc.integer({ min: 1, max: 2 ** 40 }), fc.constant(Infinity)),
      }),
      bytes32.map((id) => ({ kind: 'release' as const, manifest: manifestIdFrom(id) })),
    ),
    encodeSteerMessage,
    decodeSteerMessage,
  ),
  kind('order', orderArb, encodeOrder, decodeOrder),
  kind('list of orders', fc.array(orderArb, { maxLength: 4 }), encodeOrders, decodeOrders),
  kind('images message', fc.array(newsArb, { maxLength: 5 }), encodeImagesMessage, decodeImagesMessage),
  kind('request for what is known of images', sequenceArb, encodeGetKnownImages, decodeGetKnownImages),
  kind(
    'what is known of images',
    fc.record({
      next: sequenceArb,
      news: fc.array(fc.record({ author: peerArb, ageMs: sequenceArb, news: newsArb }), { maxLength: 4 }),
    }),
    encodeKnownImages,
    decodeKnownImages,
  ),
  kind(
    'blob',
    bodyArb.map((body) => ({ kind: 'blob' as const, body })),
    ({ body }) => joined(encodeBlobHead(), body),
    (bytes) => decodeBlobAnswer(bytes, 200),
  ),
  kind(
    'refusal of a blob',
    fc.oneof(
      fc.constant({ kind: 'absent' as const }),
      fc.array(peerArb, { maxLength: 8 }).map((peers) => ({ kind: 'elsewhere' as const, peers })),
    ),
    encodeBlobRefusal,
    (bytes) => decodeBlobAnswer(bytes, 200),
  ),
  kind(
    'request for records',
    fc.constantFrom('a', 'Zürich', 'x'.repeat(255)).map(imageRef),
    encodeFindRecords,
    decodeFindRecords,
  ),
  kind(
    'request for a list of records',
    fc.record({
      after: fc.option(fc.constantFrom('a', 'b').map(imageRef), { nil: undefined }),
      limit: fc.integer({ min: 1, max: 256 }),
    }),
    encodeListRecords,
    decodeListRecords,
  ),
  kind('answer with records', fc.subarray([...someRecords]), encodeRecordsAnswer, decodeRecordsAnswer),
  kind('ask for a bulk connection', fc.record({ wantsPlain: fc.boolean() }), encodeBulkAsk, decodeBulkAsk),
  kind(
    'offer of a bulk connection',
    fc.option(
      fc.record({
        mode: fc.constantFrom('tls' as const, 'plain' as const),
        id: fc.uint8Array({ minLength: 16, maxLength: 16 }),
        secret: fc.uint8Array({ minLength: 32, maxLength: 32 }),
        places: fc.array(
          fc.record({
            host: fc.constantFrom('', '10.0.0.1', '2001:db8::1', 'node-7.example'),
            port: fc.integer({ min: 1, max: 65_535 }),
          }),
          { maxLength: 4 },
        ),
      }),
      { nil: undefined },
    ),
    encodeBulkOffer,
    decodeBulkOffer,
  ),
  kind(
    'question for a view',
    fc.record({ view: fc.constantFrom('fetches', 'x'.repeat(32), 'é'), query: jsonArb }),
    encodeViewAsk,
    decodeViewAsk,
  ),
  kind('view', jsonArb, (value) => encodeView(value) ?? new Uint8Array(), decodeView),
];
