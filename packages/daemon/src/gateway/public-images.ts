/** Opens public images for clients without a token. They come from the cluster: this host reads no origin for them. */
import type { ByteRange, ImageRecord, ProgressSource } from '@quarry/content';
import { findImage, listImage, openImageFile, withFirstBlock } from '@quarry/download';
import type { FoundManifest, ImageFile } from '@quarry/download';
import type { OpenedPublicImage, PublicImage, PublicImages } from '@quarry/gateway';
import { createSingleFlight, type Abortable, type Lifecycle } from '@quarry/runtime';
import { DaemonError } from '../common/daemon-error.ts';
import type { PublicEntry } from '../images/public-list.ts';
import type { Core } from '../node/node.ts';

/** qemu-img and nbdkit read an image in ranges up to this size, and wait for each. */
const MAX_URGENT_BYTES = 4 * 2 ** 20;
/** A file stays open between the requests of such a client, so that it can read ahead. */
const KEEP_OPEN_MS = 5000;
const REMOTE_SOURCES = ['peer', 'seeder'] as const;

type OpenOptions = Parameters<PublicImage['open']>[1];

/** All requests for one version of an image read the same file. */
interface SharedFile {
  readonly file: ImageFile;
  /** The part of the file's progress that requests have reported as theirs. */
  readonly reportedBytes: Record<(typeof REMOTE_SOURCES)[number], number>;
  requests: number;
  /** Whether the image has fitted beside the others since its running requests began. */
  isAdmitted: boolean;
  cancelClose: () => void;
}

export function createPublicImages(deps: Core, lifecycle: Lifecycle): PublicImages {
  const { config, clock } = deps;
  const finder = { ...deps, origin: undefined };
  const searches = createSingleFlight<FoundManifest>();
  const files = new Map<string, SharedFile>();
  const keyOf = ({ manifest, ref }: ImageRecord): string => `${manifest} ${ref}`;
  const close = (shared: SharedFile): Promise<void> => {
    shared.cancelClose();
    files.delete(keyOf(shared.file.record));
    return shared.file.close();
  };
  lifecycle.onClose('public images', async () => void (await Promise.all([...files.values()].map(close))));

  const findManifest = (record: ImageRecord, abortOptions: Abortable): Promise<FoundManifest> => {
    const search = async (signal: AbortSignal): Promise<FoundManifest> => {
      const { found, reason } = await findImage(finder, record.ref, { record, signal, searchMs: 0 });
      if (!found) throw reason;
      return found;
    };
    return searches.run(keyOf(record), search, abortOptions);
  };
  /** The request uses the file until the signal aborts. */
  const enter = async (record: ImageRecord, { signal }: Abortable): Promise<SharedFile> => {
    const found = files.get(keyOf(record))?.file ?? (await findManifest(record, { signal }));
    signal.throwIfAborted();
    const shared = files.get(keyOf(record)) ?? share(openImageFile(deps, found));
    files.set(keyOf(shared.file.record), shared);
    shared.cancelClose();
    shared.requests += 1;
    signal.addEventListener('abort', () => {
      shared.requests -= 1;
      if (shared.requests === 0) shared.isAdmitted = false;
      const isIdle = shared.requests === 0 && files.get(keyOf(shared.file.record)) === shared;
      if (isIdle) shared.cancelClose = clock.after(KEEP_OPEN_MS, () => void close(shared));
    });
    return shared;
  };
  /** The store cannot evict the images of running requests, so they must fit into it together. */
  const doRunningImagesFit = (): boolean => {
    const running = [...files.values()].filter(({ requests }) => requests > 0);
    const totalBytes = running.reduce((sum, { file }) => sum + file.manifest.imageBytes, 0);
    return running.length === 1 || totalBytes <= config.store.maxBytes;
  };
  const prepareFetch = async (shared: SharedFile, { length }: ByteRange, abortOptions: Abortable): Promise<void> => {
    abortOptions.signal.throwIfAborted();
    shared.isAdmitted ||= doRunningImagesFit();
    if (!(shared.isAdmitted && (await deps.hasRoom(length))))
      throw new DaemonError('DAEMON_NO_ROOM', 'the store of this host has no room for the image now. Try again later');
    // An operator may have removed the image from this host while its file was open. The file then fetches nothing.
    await listImage(deps, shared.file, abortOptions).catch((error: unknown) =>
      deps.logger.debug('cannot list a public image', { image: shared.file.record.ref, error }),
    );
  };

  const open = async (
    record: ImageRecord,
    range: ByteRange,
    { signal, follow }: OpenOptions,
  ): Promise<OpenedPublicImage> => {
    const shared = await enter(record, { signal });
    const { file } = shared;
    const wanted = { from: range.offset, to: range.offset + range.length };
    if (!file.has(wanted)) await prepareFetch(shared, range, { signal });
    if (range.offset === 0) deps.noteRequested(record.ref);
    follow(shareOfRequest(shared, range.length));
    const blocks = file.read([wanted], { isUrgent: range.length <= MAX_URGENT_BYTES, signal });
    return { bytes: await withFirstBlock(blocks), isFromCluster: true, isSigned: true };
  };

  const imageOf = ({ record, version, modifiedAtMs }: PublicEntry): PublicImage => ({
    ...record,
    version,
    modifiedAtMs,
    open: (range, options) => open(record, range, options),
  });
  return {
    find: async (name, abortOptions) => (await deps.findPublic(name, abortOptions)).map(imageOf),
  };
}

function share(file: ImageFile): SharedFile {
  return { file, reportedBytes: { peer: 0, seeder: 0 }, requests: 0, isAdmitted: false, cancelClose() {} };
}

/** A request reports bytes that were read ahead for it with their sources, and not as bytes of this host. */
function shareOfRequest({ file, reportedBytes }: SharedFile, length: number): ProgressSource {
  const own = { peer: 0, seeder: 0 };
  return {
    progress() {
      const all = file.progress();
      for (const source of REMOTE_SOURCES) {
        const bytes = Math.min(all[source] - reportedBytes[source], length - own.peer - own.seeder);
        own[source] += bytes;
        reportedBytes[source] += bytes;
      }
      return { ...all, ...own };
    },
  };
}
