/** Finds the image requested by `quarry fetch` and opens a download for it. */
import { imageKeyOf, isRawImage } from '@quarry/content';
import type { ImageRef, Manifest, OpenedImage, Origin, OriginImage, Swarm } from '@quarry/content';
import { createDownload, findImage, findManifest } from '@quarry/download';
import type { DownloadDeps, FoundManifest, OpenOptions } from '@quarry/download';
import { dataBytesOf } from '@quarry/image';
import { CodedError, errorCode, type Abortable } from '@quarry/runtime';
import type { ImageSize } from '../../common/call-types.ts';
import { DaemonError } from '../../common/daemon-error.ts';
import { withRetries } from '../../node/image-sources.ts';

export interface OpenFetchDeps extends DownloadDeps {
  readonly origin?: Origin | undefined;
  readonly cacheLoss?: OpenOptions['cacheLoss'];
  /** Returns the number of currently connected peers. */
  readonly peers: () => number;
  /** Whether a bootstrap address is configured. */
  readonly expectsPeers: boolean;
  /**
   * Explains why this host cannot connect to others, and how to fix it. Returns undefined if no connection has failed.
   */
  readonly isolationReason: () => string | undefined;
  /** Whether a seeder is closing all connections from this host, for example because the host is banned. */
  readonly isRefused: () => boolean;
}

interface OpenFetchOptions extends Abortable, Pick<OpenOptions, 'follow' | 'onCounts'> {
  /** Called before chunks are fetched, and again if a newer version replaces the image. */
  readonly onFound: (size: ImageSize) => void;
}

/** A download of an entire image. It is canceled when the signal passed to `openFetch` aborts. */
export interface OpenedFetch {
  readonly image: OriginImage;
  /** Undefined if the data is read from the origin and is not verified. */
  readonly manifest: Manifest | undefined;
  /** Number of other images that the seeders hold under the same name. The most recent image is used. */
  readonly nameConflicts: number;
  readonly download: OpenedImage;
  /** Reopens the same version of the image from its first byte. */
  readonly reopen: () => Promise<OpenedImage>;
}

/** How long a fetch waits for the first peer. Without a peer, it uses only the local cache and the origin. */
const PEER_WAIT_MS = 8_000;
const PEER_POLL_MS = 50;
/** How long to search peers for an image's record and chunks. */
const SEARCH_MS = 5_000;
/**
 * Effectively disables stall detection when there is no origin to fall back to. The swarm fails such a download after
 * `limits.giveUpMs`.
 */
const NO_STALL_MS = 24 * 3_600_000;
/** Download errors that can be caused by having no peers. */
const NEEDS_PEERS = new Set<string | undefined>(['IMAGE_NOT_FOUND', 'IMAGE_UNKNOWN_LAYOUT', 'IMAGE_CHUNKS_ABSENT']);

/**
 * Opens a download, and resolves when the first bytes are available. If the image is unsigned, asks a seeder to sign
 * it, and reads from the origin if that fails.
 * @throws ImageError IMAGE_NOT_FOUND, IMAGE_UNTRUSTED, IMAGE_UNKNOWN_LAYOUT; any error from `Download.open`
 */
export async function openFetch(deps: OpenFetchDeps, ref: ImageRef, options: OpenFetchOptions): Promise<OpenedFetch> {
  const isIsolated = deps.peers() === 0;
  const isPartitioned = isIsolated && deps.origin === undefined && deps.isRefused();
  const swarm = isPartitioned ? withoutPeers(deps.swarm) : deps.swarm;
  const usable = { ...deps, swarm, origin: isRawImage(ref) ? undefined : deps.origin };
  const search = { signal: options.signal, searchMs: isIsolated ? 0 : SEARCH_MS };
  const { found, described, reason, nameConflicts } = await findImage(usable, ref, search);
  const open = async (version: FoundManifest | undefined): Promise<OpenedFetch> => {
    const image = described ?? (version && imageOf(version));
    if (!image) throw reason;
    const parts = { ...usable, origin: described && usable.origin };
    return { ...(await openVersion(parts, image, version, { ...options, ...search })), image, nameConflicts };
  };
  try {
    return await open(found);
  } catch (error) {
    if (!found || errorCode(error) !== 'IMAGE_CHUNKS_ABSENT') throw error;
    // No host has all chunks of this version. The seeder may have reread the image and published a newer version.
    const { found: newer } = await findImage(usable, ref, { ...search, publishedAfterMs: found.record.publishedAtMs });
    if (!newer) throw error;
    return await open(newer);
  }
}

async function openVersion(
  deps: OpenFetchDeps,
  image: OriginImage,
  known: FoundManifest | undefined,
  { signal, searchMs, follow, onCounts, onFound }: OpenFetchOptions & { readonly searchMs: number },
): Promise<Omit<OpenedFetch, 'image' | 'nameConflicts'>> {
  const { cacheLoss } = deps;
  const origin = deps.origin && withRetries(deps.origin, deps.clock);
  const { imageBytes, dedupScope } = image;
  const key = imageKeyOf(image);
  let found = known;
  const find: OpenOptions['find'] = async (abortOptions) => {
    found ??= key && (await findManifest(deps, { ...key, dedupScope }, { ...abortOptions, searchMs: 0 }));
    return found;
  };
  const timeouts = origin ? {} : { stallMs: NO_STALL_MS, spreadMs: NO_STALL_MS };
  // There is no queue timeout, because an operator can pause origin reads indefinitely.
  const downloads = createDownload(deps, { ...timeouts, searchMs, queueMs: Infinity });
  const options = { signal, origin, cacheLoss, find, follow };

  if (known) onFound({ imageBytes, dataBytes: dataBytesOf(known.manifest) });
  const download = await downloads.open(image, {}, { ...options, onCounts, awaitsSeeder: !known });
  const manifest = download.isSigned ? found?.manifest : undefined;
  if (!known) onFound({ imageBytes, dataBytes: manifest ? dataBytesOf(manifest) : imageBytes });
  return { manifest, download, reopen: () => downloads.open(image, {}, options) };
}

/** Builds the metadata for an image that the origin does not have. */
function imageOf({ record: { ref }, manifest }: FoundManifest): OriginImage {
  return { ref, name: ref, imageBytes: manifest.imageBytes, hash: undefined, format: undefined, version: manifest.id };
}

/**
 * Returns a swarm that fails immediately on missing chunks. The real swarm would wait a minute for a peer that has
 * them.
 */
function withoutPeers(swarm: Swarm): Swarm {
  const fetch = async (): Promise<never> => {
    throw new CodedError('SWARM_NO_SOURCE', 'no other hosts are connected');
  };
  return { ...swarm, fetch };
}

/**
 * Waits a few seconds for the first peer, because a node that has just started is not connected yet. If a seeder is
 * refusing this host and there is no origin, returns immediately. With an origin it keeps waiting, because the refusal
 * may be temporary and the download would otherwise read from the origin.
 */
export async function waitForFirstPeer(deps: OpenFetchDeps, { signal }: Abortable): Promise<void> {
  const untilMs = deps.clock.now() + (deps.expectsPeers ? PEER_WAIT_MS : 0);
  const shouldWait = (): boolean => deps.clock.now() < untilMs && (deps.origin !== undefined || !deps.isRefused());
  while (deps.peers() === 0 && shouldWait()) await deps.clock.sleep(PEER_POLL_MS, { signal });
}

/**
 * Returns a DAEMON_NO_PEERS error if the download failed because this host is isolated, and otherwise the original
 * error.
 */
export function withMissingPeers(deps: OpenFetchDeps, image: string, cause: unknown): unknown {
  if (deps.peers() > 0 || !deps.expectsPeers || deps.origin || !NEEDS_PEERS.has(errorCode(cause))) return cause;
  const why = deps.isolationReason() ?? 'run "quarry doctor" to find the cause';
  const message = `image ${image} is not fully cached on this host, and no other hosts are connected: ${why}`;
  return new DaemonError('DAEMON_NO_PEERS', message, { cause, details: { image }, canRetry: true });
}
