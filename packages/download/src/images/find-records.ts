import { imageKeyOf, imageLocator, limits, makeImageProof } from '@quarry/content';
import type { ImageKey, ImageRecord, PeerId, Swarm } from '@quarry/content';
import { waitAtMost } from '@quarry/network/messages';
import { createSingleFlight, moveToFront, shuffled } from '@quarry/runtime';
import type { AbortOptions } from '@quarry/runtime';
import type { LookupAnswer } from '@quarry/tracker';
import { createWaves, HEAD_START_MS } from './peer-requests.ts';
import { MAX_LISTED, MAX_RECORDS, recordsAnswer } from './blob-messages.ts';
import type { ImagesContext } from './context.ts';
import type { Search } from './recent.ts';
import { isPublic, latestFirst, topicOfRef, topicsOf } from './records.ts';
import type { Secrets } from './secrets.ts';

/** Timeouts in milliseconds for the entire search, for the seeders, and for the last of the other peers. */
const TIMEOUTS = { search: 10_000, seeder: 5000, peer: 2000 } as const;
/** Maximum number of pages to read when listing a node's records. There is no limit for seeders. */
const MAX_NODE_PAGES = 64;
const RECORD_BYTES = limits.maxImageRecordBytes + 4;

export function createRecordFinder(context: ImagesContext, secrets: Secrets): Swarm['findRecords'] {
  const { recent, tombstones, limited } = context;
  const flights = createSingleFlight<ImageRecord[]>();

  const find = (wanted: Pick<Search, 'topic' | 'key' | 'secret'>, options: AbortOptions): Promise<ImageRecord[]> => {
    const { topic, secret } = wanted;
    const run = async (outer: AbortSignal): Promise<ImageRecord[]> => {
      const known = recent.searches.get(topic) ?? { ...wanted, found: new Map(), packs: new Map(), slow: new Set() };
      const search = recent.searches.set(topic, known);
      search.secret ??= secret;
      const found = new Map<ImageRecord, PeerId>();
      const work = (signal: AbortSignal): Promise<void> => collect(context, search, { found, signal });
      search.running = limited(TIMEOUTS.search, { signal: outer }, work).then(
        () => found.size && (search.found = found),
      );
      await search.running;
      return [...found.keys()].filter((record) => !tombstones.covers(record));
    };
    return flights.run(`${topic} ${secret !== undefined}`, run, options);
  };

  return async (ref, { imageBytes, hash, dedupScope, signal, secret: given } = {}) => {
    const key = imageBytes === undefined ? undefined : imageKeyOf({ ref, imageBytes, hash });
    const isOfPublic = dedupScope && isPublic({ dedupScope });
    if (isOfPublic === false && !key) return [];
    const topic = key ? imageLocator(key) : topicOfRef(ref);
    const secret = key && !isOfPublic ? (given ?? (await secrets.find(key, { signal }))) : undefined;
    if (isOfPublic === false && !secret) return [];
    const found = await find({ topic, key, secret }, { signal });
    return latestFirst(found.filter((record) => isPublic(record) === (isOfPublic ?? isPublic(record))));
  };
}

/**
 * Adds records from peers to `found` until one of them is signed by a seeder. Other records are only used to explain
 * why an image is unusable.
 */
async function collect(
  context: ImagesContext,
  search: Search,
  { found, signal }: { found: Map<ImageRecord, PeerId>; signal: AbortSignal },
): Promise<void> {
  const { channel, clock, tracker, tombstones, isTrusted, connectedFirst } = context;
  const { topic, key, secret } = search;
  // Do not trust the tracker's seeder list. A node acting as tracker could label any host as a seeder, or omit the real
  // seeders when it truncates a long list.
  const seedersOf = ({ seeders, holders, hasMore }: LookupAnswer): PeerId[] => {
    const listed = [...seeders, ...holders].filter((peer) => tracker.isSeeder(peer));
    return listed.length === 0 && hasMore ? context.seeders() : listed;
  };
  const suffices = (answer: LookupAnswer): boolean => seedersOf(answer).length > 0;
  let hosts = (search.hosts = await channel.lookUp({ topic, wants: 'few' }, { signal, suffices }));
  const { parent, tombstones: relayed } = hosts;
  search.parentUntilMs = undefined;
  if (key) for (const signed of relayed) tombstones.receive(key, signed);

  const accept = async (peer: PeerId, records: readonly ImageRecord[] = []): Promise<void> => {
    const signedOf = async (own: ImageKey): Promise<readonly Uint8Array[]> => {
      if (key || tracker.isSeeder(peer)) return key ? relayed : [];
      return (await channel.lookUp({ topic: imageLocator(own), wants: 'tombstones' }, { signal })).tombstones;
    };
    for (const record of records.slice(0, MAX_RECORDS)) {
      const own = imageKeyOf(record);
      // Tombstones cannot be looked up without a tracker, but a signed record is still usable.
      if (own) for (const signed of await signedOf(own).catch(() => [])) tombstones.receive(own, signed);
      if (!signal.aborted && !tombstones.covers(record)) found.set(record, peer);
    }
  };
  const sendQuery = async (peer: PeerId): Promise<void> => {
    const request = { topic, proof: secret && makeImageProof(secret, context.network.peerId, peer) };
    const call = { name: 'records', request, maxBytes: MAX_RECORDS * RECORD_BYTES, signal } as const;
    await accept(
      peer,
      await context.requestFromPeer(peer, call, (bytes) => openRecords(bytes, (other) => other === topic)),
    );
  };
  const hasTrusted = (): boolean => found.keys().some(isTrusted);
  const waves = createWaves(clock, hasTrusted, { signal });

  const fromSeeders = new Map(seedersOf(hosts).map((peer) => [peer, sendQuery(peer)]));
  await waves.sendQuery(
    [...fromSeeders.keys()],
    async (peer) => await fromSeeders.get(peer),
    () => 0,
  );
  await waves.linger(TIMEOUTS.seeder);
  if (hasTrusted()) return void (await waitAtMost(clock, HEAD_START_MS, Promise.all(fromSeeders.values())));
  if (hosts.isIncomplete) hosts = await channel.lookUp({ topic, wants: 'few' }, { signal });
  // Continue until a trusted record arrives, because a peer could announce a signed record and then send a different
  // one.
  await waves.sendQuery([parent, ...connectedFirst([...hosts.seeders, ...hosts.holders])], sendQuery);
  if (hosts.hasMore && !hasTrusted()) {
    const { holders } = await channel.lookUp({ topic, wants: 'many' }, { signal });
    await waves.sendQuery(connectedFirst(holders), sendQuery);
  }
  await waves.linger(TIMEOUTS.peer);
}

function openRecords(bytes: Uint8Array, belongs: (topic: string) => boolean): readonly ImageRecord[] {
  const { records } = recordsAnswer.decode(bytes);
  if (records.every((record) => topicsOf(record).some(belongs))) return records;
  throw new Error('the response contains a record that was not requested');
}

/** See `ClusterImages.listRecords`. */
export async function listRecords(context: ImagesContext, options: AbortOptions): Promise<ImageRecord[]> {
  const { tracker, limited } = context;
  // Send a dummy lookup and wait for the response, which indicates that the members have connected to the tracker.
  const lookup = { topic: '0'.repeat(64), wants: 'tombstones' } as const;
  await limited(TIMEOUTS.search, options, (signal) => context.channel.lookUp(lookup, { signal }));
  const all: ImageRecord[] = [];
  const list = async (peer: PeerId, signal: AbortSignal): Promise<void> => {
    for (let topic: string | undefined, pages = 0; pages < MAX_NODE_PAGES || tracker.isSeeder(peer); pages += 1) {
      const call = { name: 'list', request: { topic }, maxBytes: 2 * MAX_LISTED * RECORD_BYTES, signal } as const;
      const page = (await context.requestFromPeer(peer, call, (bytes) => openRecords(bytes, () => true))) ?? [];
      all.push(...page.filter((record) => isPublic(record) && !context.tombstones.covers(record)));
      if (page.length < MAX_LISTED) return;
      topic = topicOfRef((page.at(-1) as ImageRecord).ref);
    }
  };
  const members = shuffled([...tracker.members().values()], context.random);
  const seeders = context.seeders();
  const others = moveToFront(members, ({ role }) => role === 'seeder').slice(0, 8);
  const [requested, ms] =
    seeders.length > 0 ? [seeders, TIMEOUTS.search] : [others.map(({ peer }) => peer), TIMEOUTS.peer];
  await limited(ms, options, (signal) => Promise.all(requested.map((peer) => list(peer, signal))));
  return latestFirst(all);
}
