import {
  ByteWriter,
  imageLocatorFrom,
  limits,
  locatorBytes,
  decodeImageRecord,
  decodeTicket,
  encodeImageRecord,
  encodeTicket,
} from '@quarry/content';
import type { ByteReader, ImageLocator, ImageRecord, PeerId, Ticket } from '@quarry/content';
import { parseMessage, readList, readPeerId, readVersion } from './message.ts';
import { protocolLimits } from './protocols.ts';

/** An announcement about an image. The locator only identifies it for nodes that know its key. */
export type ImageNews =
  /** The author issues tickets for the image, for this time after the message arrives. */
  | { readonly kind: 'here'; readonly locator: ImageLocator; readonly ttlMs: number }
  /** The image was deleted. The voucher (32 bytes) proves that the author knows the image. */
  | { readonly kind: 'gone'; readonly locator: ImageLocator; readonly voucher: Uint8Array };

const VERSION = 1;
const HERE = 0;
const GONE = 1;
const MIN_ENTRY_BYTES = 1 + limits.digestBytes + 1;

export function encodeImagesMessage(news: readonly ImageNews[]): Uint8Array {
  const writer = new ByteWriter(16 + news.length * 40);
  writer.u8(VERSION);
  writer.varint(news.length);
  for (const one of news) writeImageNews(writer, one);
  return writer.finish();
}

export function decodeImagesMessage(bytes: Uint8Array): ImageNews[] {
  const { maxImagesNews, maxImagesBytes } = protocolLimits;
  return parseMessage('images message', bytes, maxImagesBytes, (reader) => {
    readVersion(reader, VERSION);
    return readList(reader, 'images', { max: maxImagesNews, itemBytes: MIN_ENTRY_BYTES }, () => readImageNews(reader));
  });
}

/** Also used for the announcements that new nodes request. */
export function writeImageNews(writer: ByteWriter, news: ImageNews): void {
  writer.u8(news.kind === 'here' ? HERE : GONE);
  writer.raw(locatorBytes(news.locator));
  if (news.kind === 'here') writer.varint(news.ttlMs);
  else writer.raw(news.voucher);
}

export function readImageNews(reader: ByteReader): ImageNews {
  const kind = reader.u8();
  const locator = imageLocatorFrom(reader.view(limits.digestBytes));
  if (kind === GONE) return { kind: 'gone', locator, voucher: reader.copy(limits.digestBytes) };
  if (kind !== HERE) throw reader.malformed(`has news of the unknown kind ${kind}`);
  const ttlMs = reader.varint();
  if (ttlMs > protocolLimits.maxTtlMs) throw reader.malformed(`has news that live for ${ttlMs} ms`);
  return { kind: 'here', locator, ttlMs };
}

/** The announcements that a new node requests from its first peers, in pages. */
export interface KnownImages {
  /** The start of the next page. 0: this was the last one. */
  readonly next: number;
  readonly news: readonly RelayedNews[];
}

/** An announcement of another node. `ageMs`: time since it arrived at the answering peer. */
export interface RelayedNews {
  readonly author: PeerId;
  readonly ageMs: number;
  readonly news: ImageNews;
}

export const GET_KNOWN_IMAGES_BYTES = 8;

/** `after`: `next` of the last page, or 0 for the first one. */
export function encodeGetKnownImages(after: number): Uint8Array {
  const writer = new ByteWriter();
  writer.varint(after);
  return writer.finish();
}

export function decodeGetKnownImages(bytes: Uint8Array): number {
  return parseMessage('request for what is known of images', bytes, GET_KNOWN_IMAGES_BYTES, (reader) =>
    reader.varint(),
  );
}

export function encodeKnownImages({ next, news }: KnownImages): Uint8Array {
  const writer = new ByteWriter(16 + news.length * 128);
  writer.varint(next);
  writer.varint(news.length);
  for (const one of news) {
    writer.text(one.author);
    writer.varint(one.ageMs);
    writeImageNews(writer, one.news);
  }
  return writer.finish();
}

export function decodeKnownImages(bytes: Uint8Array): KnownImages {
  const { maxImagesNews, maxKnownImagesBytes } = protocolLimits;
  return parseMessage('what is known of images', bytes, maxKnownImagesBytes, (reader) => {
    const next = reader.varint();
    const news = readList(reader, 'news', { max: maxImagesNews, itemBytes: 37 }, () => ({
      author: readPeerId(reader),
      ageMs: reader.varint(),
      news: readImageNews(reader),
    }));
    return { next, news };
  });
}

/** Requests the record of a private image, and a ticket for its manifest. */
export interface GetTicket {
  readonly locator: ImageLocator;
  /** Proof that the asker knows the key of the image, for this server only: 32 bytes. */
  readonly proof: Uint8Array;
}

/** Undefined: the image is not here, or not for this asker. */
export type TicketAnswer = { readonly record: ImageRecord; readonly ticket: Ticket } | undefined;

const GIVEN = 0;
const ABSENT = 2;
export const GET_TICKET_BYTES: number = 2 * limits.digestBytes;
export const MAX_TICKET_ANSWER_BYTES: number = 1 + 2 + limits.maxImageRecordBytes + limits.maxTicketBytes;

export function encodeGetTicket(request: GetTicket): Uint8Array {
  const writer = new ByteWriter(GET_TICKET_BYTES);
  writer.raw(locatorBytes(request.locator));
  writer.raw(request.proof);
  return writer.finish();
}

export function decodeGetTicket(bytes: Uint8Array): GetTicket {
  return parseMessage('request for a ticket', bytes, GET_TICKET_BYTES, (reader) => ({
    locator: imageLocatorFrom(reader.view(limits.digestBytes)),
    proof: reader.copy(limits.digestBytes),
  }));
}

export function encodeTicketAnswer(answer: TicketAnswer): Uint8Array {
  if (!answer) return Uint8Array.of(ABSENT);
  const writer = new ByteWriter(1024);
  writer.u8(GIVEN);
  writer.sized(encodeImageRecord(answer.record));
  writer.raw(encodeTicket(answer.ticket));
  return writer.finish();
}

/** Does not verify the signatures. */
export function decodeTicketAnswer(bytes: Uint8Array): TicketAnswer {
  return parseMessage('answer with a ticket', bytes, MAX_TICKET_ANSWER_BYTES, (reader): TicketAnswer => {
    const status = reader.u8();
    if (status === ABSENT) return undefined;
    if (status !== GIVEN) throw reader.malformed(`has the unknown status ${status}`);
    const record = decodeImageRecord(reader.sized('record', limits.maxImageRecordBytes));
    return { record, ticket: decodeTicket(reader.view(reader.remaining)) };
  });
}
