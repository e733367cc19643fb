/** Opens public images for clients without a token. They come from the cluster: this host reads no origin for them. */
import type { ImageRecord, ManifestId } from '@quarry/content';
import { createDownload, findImage, type FoundManifest } from '@quarry/download';
import type { PublicImage, PublicImages } from '@quarry/gateway';
import { isAllPresent } from '@quarry/image';
import { createSingleFlight, setRecent, type Abortable, type Lifecycle } from '@quarry/runtime';
import { DaemonError } from '../common/daemon-error.ts';
import type { PublicEntry } from '../images/public-list.ts';
import type { Core } from '../node/node.ts';
import { withReadAhead, type RangeSource } from './read-ahead.ts';

/** Maximum number of manifests in memory. Each request for a range needs one. */
const MAX_MANIFESTS = 8;

export function createPublicImages(deps: Core, lifecycle: Lifecycle): PublicImages {
  const { store, config } = deps;
  const { stallMs } = config.gateway;
  // No origin can replace the swarm, so a download waits for it as long as one of Nova waits for any source.
  const download = createDownload(deps, { stallMs: 10 * stallMs, spreadMs: 10 * stallMs });
  const finder = { ...deps, origin: undefined };
  const manifests = new Map<ManifestId, FoundManifest>();
  const searches = createSingleFlight<FoundManifest>();
  /** The image of each running request. The store cannot evict these images. */
  const running = new Set<{ readonly record: ImageRecord }>();

  const findManifest = async (record: ImageRecord, abortOptions: Abortable): Promise<FoundManifest> => {
    const search = async (signal: AbortSignal): Promise<FoundManifest> => {
      const { found, reason } = await findImage(finder, record.ref, { record, signal, searchMs: 0 });
      if (!found) throw reason;
      return found;
    };
    const key = `${record.manifest} ${record.ref}`;
    const found = manifests.get(record.manifest) ?? (await searches.run(key, search, abortOptions));
    setRecent(manifests, record.manifest, found, MAX_MANIFESTS);
    return { ...found, record };
  };
  const hasRoomFor = ({ manifest, imageBytes }: ImageRecord): boolean => {
    const others = new Map(Array.from(running, ({ record }) => [record.manifest, record.imageBytes]));
    const totalBytes = others.values().reduce((sum, bytes) => sum + bytes, imageBytes);
    return others.size === 0 || others.has(manifest) || totalBytes <= config.store.maxBytes;
  };

  const isHere: RangeSource['isHere'] = ({ manifest }, { offset, length }) =>
    isAllPresent(store, manifest, { from: offset, to: offset + length });
  /** The image counts as running until the signal aborts. */
  const open: RangeSource['open'] = async (found, range, options) => {
    const [{ record }, { signal }] = [found, options];
    const { ref, imageBytes, hash } = record;
    if (!isHere(found, range) && !((await deps.hasRoom(range.length)) && hasRoomFor(record)))
      throw new DaemonError('DAEMON_NO_ROOM', 'the store of this host has no room for the image now. Try again later');
    signal.throwIfAborted();
    const request = { record };
    running.add(request);
    signal.addEventListener('abort', () => running.delete(request));
    const image = { ref, name: ref, imageBytes, hash, format: undefined, version: record.manifest };
    return await download.open(image, range, { ...options, find: async () => found });
  };

  const openAhead = withReadAhead({ open, isHere }, lifecycle);

  const imageOf = ({ record, version, modifiedAtMs }: PublicEntry): PublicImage => ({
    ...record,
    version,
    modifiedAtMs,
    async open(range, { signal }) {
      const found = await findManifest(record, { signal });
      if (range.offset === 0) deps.noteRequested(record.ref);
      return await openAhead(found, range, { signal });
    },
  });
  return {
    find: async (name, abortOptions) => (await deps.findPublic(name, abortOptions)).map(imageOf),
  };
}
