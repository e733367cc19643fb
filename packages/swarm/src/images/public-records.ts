import { verifyImageRecord, publicDomain } from '@quarry/content';
import type { ImageRecord, ImageRef, PeerId } from '@quarry/content';
import { shuffled } from '@quarry/runtime';
import { protocolLimits, protocols } from '../protocol/protocols.ts';
import {
  decodeRecordsAnswer,
  encodeFindRecords,
  encodeListRecords,
  decodeFindRecords,
  decodeListRecords,
  encodeRecordsAnswer,
} from '../protocol/record-messages.ts';
import { askPeer, peersOf } from '../membership/lookup.ts';
import type { LookupDeps, LookupWaiting } from '../membership/lookup.ts';
import type { ImageDeps } from './image-deps.ts';

/** Number of nodes that are asked if no seeder has a record. */
const BREADTH = 8;
const PAGE = 128;

/** Returns verified records, latest first. Asks all connected seeders, and some nodes if the seeders have none. */
export async function findRecords(
  deps: LookupDeps,
  ref: ImageRef,
  waiting: LookupWaiting,
): Promise<readonly ImageRecord[]> {
  const bytes = encodeFindRecords(ref);
  const ask = async (peers: readonly PeerId[]): Promise<ImageRecord[]> => {
    const answers = await Promise.all(
      peers.map((peer) =>
        askPeer(deps, peer, { ...waiting, protocol: protocols.findRecords, bytes, ...LIMIT }, (answer) =>
          readRecords(answer, (record) => record.ref === ref),
        ),
      ),
    );
    return latestFirst(answers.flatMap((records) => records ?? []));
  };
  const fromSeeders = await ask(peersOf(deps, 'seeder'));
  if (fromSeeders.length > 0) return fromSeeders;
  return ask(shuffled(peersOf(deps, 'node'), deps.random).slice(0, BREADTH));
}

/** All records that connected seeders know, or some nodes where there is no seeder. */
export async function listRecords(deps: LookupDeps, waiting: LookupWaiting): Promise<readonly ImageRecord[]> {
  const seeders = peersOf(deps, 'seeder');
  const peers = seeders.length > 0 ? seeders : shuffled(peersOf(deps, 'node'), deps.random).slice(0, BREADTH);
  const lists = await Promise.all(peers.map((peer) => listOf(deps, peer, waiting)));
  return latestFirst(lists.flat());
}

async function listOf(deps: LookupDeps, peer: PeerId, waiting: LookupWaiting): Promise<ImageRecord[]> {
  const all: ImageRecord[] = [];
  for (let after: ImageRef | undefined; ; ) {
    const bytes = encodeListRecords({ after, limit: PAGE });
    const request = { ...waiting, protocol: protocols.listRecords, bytes, ...LIMIT };
    const last = after;
    const page = await askPeer(deps, peer, request, (answer) =>
      readRecords(
        answer,
        (record) => last === undefined || Buffer.compare(Buffer.from(record.ref), Buffer.from(last)) > 0,
      ),
    );
    all.push(...(page ?? []));
    after = page?.at(-1)?.ref;
    if (after === undefined || (page?.length ?? 0) < PAGE) return all;
  }
}

const LIMIT = { maxBytes: protocolLimits.maxRecordsBytes } as const;

/** Rejects records that are not signed or were not requested. */
function readRecords(bytes: Uint8Array, belongs: (record: ImageRecord) => boolean): ImageRecord[] {
  const records = decodeRecordsAnswer(bytes);
  for (const record of records) {
    verifyImageRecord(record);
    if (!belongs(record)) throw new Error('the peer answered with records that were not asked for');
  }
  return records;
}

/** Keeps the latest record of each publisher and reference. */
export function latestFirst(records: readonly ImageRecord[]): ImageRecord[] {
  const latest = new Map<string, ImageRecord>();
  for (const record of records) {
    const key = `${Buffer.from(record.publisher).toString('hex')} ${record.ref}`;
    if ((latest.get(key)?.publishedAtMs ?? -1) < record.publishedAtMs) latest.set(key, record);
  }
  return [...latest.values()].sort((a, b) => b.publishedAtMs - a.publishedAtMs);
}

/** Maximum number of records in an answer about one reference. Usually there is one. */
const MAX_RECORDS_PER_REF = 16;

/**
 * Sends records of public images, those of trusted publishers first: other hosts can publish any number of records,
 * with any date. Private ones need a ticket (tickets.ts).
 */
export function serveRecords({ network, catalog }: ImageDeps, isTrusted: (publisher: Uint8Array) => boolean): void {
  network.handle(protocols.findRecords, { maxRequestBytes: 512 }, async ({ bytes, signal }) => {
    const records = (await catalog.findRecords(decodeFindRecords(bytes), { signal })).filter(isPublic);
    const trusted = records.filter(({ publisher }) => isTrusted(publisher));
    const others = records.filter((record) => !trusted.includes(record));
    return encodeRecordsAnswer([...trusted, ...others].slice(0, MAX_RECORDS_PER_REF));
  });
  network.handle(protocols.listRecords, { maxRequestBytes: 512 }, async ({ bytes, signal }) => {
    const { after, limit } = decodeListRecords(bytes);
    const records: ImageRecord[] = [];
    for await (const record of catalog.listRecords({ signal })) {
      if (!isPublic(record)) continue;
      if (after !== undefined && Buffer.compare(Buffer.from(record.ref), Buffer.from(after)) <= 0) continue;
      // A page ends between two references, or the rest of one reference's records would be lost.
      if (records.length >= limit && records.at(-1)?.ref !== record.ref) break;
      records.push(record);
      if (records.length >= protocolLimits.maxRecords) break;
    }
    return encodeRecordsAnswer(records);
  });
}

function isPublic(record: ImageRecord): boolean {
  return record.domain === publicDomain;
}
