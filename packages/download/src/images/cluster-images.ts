import { authorityOf, imageKeyOf, imageLocator, possibleRawImageKey, signTombstone } from '@quarry/content';
import type { ImageRecord } from '@quarry/content';
import { SwarmError } from '@quarry/network/messages';
import { moveToFront, unlessAborted } from '@quarry/runtime';
import { isTrusted as isSignedByOneOf } from '../resolving/usable-records.ts';
import { createRequestFromPeer } from './peer-requests.ts';
import type { ImagesContext } from './context.ts';
import { createBlobFinder } from './find-blobs.ts';
import { createRecordFinder, listRecords } from './find-records.ts';
import type { ClusterImages, ClusterImagesDeps, ImageHandlers } from './images-port.ts';
import { createLocalImages } from './local-images.ts';
import { createRecent } from './recent.ts';
import { createSeederCalls, serveSeederCalls } from './seeder-calls.ts';
import { serveBlobs } from './serve-blobs.ts';
import { createTombstones } from './tombstones.ts';
import { openTrackerChannel } from './tracker-channel.ts';

export function createClusterImages(deps: ClusterImagesDeps): ClusterImages {
  const { network, tracker, clock, trust } = deps;
  const closing = new AbortController();
  let handlers: ImageHandlers | undefined;

  const isTrusted = (record: Pick<ImageRecord, 'authority'>): boolean => isSignedByOneOf(trust, record);
  const recent = createRecent(clock, closing.signal);
  const tombstones = createTombstones(deps, {
    recordsOf: (locator) => local.byTopic.get(locator) ?? [],
    isPurged: (record) => handlers?.isPurged?.(record) === true,
    onTombstoned: (...args) => handlers?.onTombstoned(...args),
  });
  const local = createLocalImages({
    isTrusted,
    announce: (announcements) => channel.send({ announcements }),
    onRecords: tombstones.apply,
  });
  const channel = openTrackerChannel(deps, {
    onConnect(current) {
      channel.send({ tombstones: tombstones.all(), announcements: local.announcements() });
      if (current.isTrusted) handlers?.onTrustedTracker?.();
    },
    onTombstone({ locator, signed }) {
      const record = local.byTopic.get(locator)?.[0];
      const search = recent.searches.get(locator);
      const key = record ? imageKeyOf(record) : search?.key;
      if (key && !closing.signal.aborted) tombstones.receive(key, signed);
    },
  });
  const context: ImagesContext = {
    ...deps,
    channel,
    tombstones,
    recent,
    isTrusted,
    isWithheld: (record) => handlers?.isWithheld?.(record) === true,
    isSeeder: isTrusted({ authority: authorityOf(deps.signer).publicKey }),
    requestFromPeer: createRequestFromPeer(deps, closing.signal),
    seeders: () => [...tracker.members().keys()].filter((peer) => tracker.isSeeder(peer)),
    connectedFirst(peers) {
      const connected = new Set(peers.length > 1 ? network.peers() : []);
      return moveToFront(peers, (peer) => connected.has(peer));
    },
    async limited(ms, options, work) {
      const ending = new AbortController();
      const signal = AbortSignal.any([ending.signal, closing.signal, ...(options.signal ? [options.signal] : [])]);
      signal.throwIfAborted();
      const cancel = clock.after(ms, () => ending.abort());
      try {
        return await unlessAborted(work(signal), { signal });
      } catch (error) {
        if (ending.signal.aborted) return undefined;
        throw error;
      } finally {
        cancel();
        ending.abort();
      }
    },
  };

  const { secrets, ...seederCalls } = createSeederCalls(context, local, () => handlers, closing.signal);

  return {
    ...createBlobFinder(context, closing.signal),
    ...seederCalls,
    findRecords: createRecordFinder(context, secrets),
    noteCaller: secrets.noteCaller,
    listRecords: (options = {}) => listRecords(context, options),
    hasTombstone: tombstones.covers,
    stats: () => ({ announced: local.byTopic.size, tombstones: tombstones.all().length }),
    async start(given) {
      handlers = given;
      const stops = [...serveBlobs(context, local), serveSeederCalls(context, { local, secrets }, given)];
      for (const stop of stops) closing.signal.addEventListener('abort', stop);
      await local.follow(deps.catalog, closing.signal);
    },
    async publishTombstone(image, options) {
      closing.signal.throwIfAborted();
      // Also publish a tombstone for the raw image: the tracker relays tombstones by locator, and a host may have only
      // the raw image.
      for (const key of [image, possibleRawImageKey(image) ?? []].flat()) {
        const { signed } = await signTombstone(key, Math.floor(clock.wallMs()), deps.signer, options);
        channel.send({ tombstones: [{ locator: imageLocator(key), signed }] });
        tombstones.receive(key, signed);
      }
    },
    close: () => closing.abort(new SwarmError('SWARM_CLOSED', 'this host has left the cluster')),
  };
}
