/** An image as a file under its name: fetched, rebuilt, checked. */
import { imageRef } from '@quarry/content';
import type { Domain, EncodingChoice, ImageRef, Manifest, ManifestId, Swarm } from '@quarry/content';
import { fetchImage, type FetchImageDeps } from '@quarry/download';
import { checkRoom, dataBytesOf, rebuildImage, sendImage } from '@quarry/image';
import type { RebuildDeps, RebuildProgress } from '@quarry/image';
import { CodedError, codesOf, errorCode, isCodedError, messageOf } from '@quarry/runtime';
import type { Clock, AbortOptions } from '@quarry/runtime';
import type {
  FetchToFileReport,
  FetchToFileRequest,
  Progress,
  Progressing,
  ImageReceiver,
} from '../common/call-types.ts';
import { DaemonError } from '../common/daemon-error.ts';
import { exists } from '../common/state-file.ts';
import type { FetchLog } from '../fetch-records/fetch-recorder.ts';
import type { Metrics } from '../metrics/metrics.ts';
import { parseImageHash } from './image-names.ts';

export interface FetchToFileDeps extends FetchImageDeps {
  /** Domain of images for which the origin names no owner. */
  readonly domain: Domain;
  readonly encoding: EncodingChoice;
  /** Undefined: unknown. */
  readonly linkBytesPerSecond?: number | undefined;
  readonly storeDirectory: string;
  readonly metrics: Metrics;
  /** Connected members now. */
  readonly peers: () => number;
  /** Whether a bootstrap address is configured. */
  readonly expectsPeers: boolean;
  /** Why this host cannot connect to others, and what to do. Undefined if no connection has failed. */
  readonly whyAlone: () => string | undefined;
  /** Whether a seeder closes all connections of this host, for example because the host is banned. */
  readonly isRefused: () => boolean;
  readonly peerOfKey: (publicKey: Uint8Array) => string;
  readonly fetchLog?: FetchLog | undefined;
  /** The kind of request, for metrics. Default: the control socket. */
  readonly via?: 'file' | undefined;
  /** Returns the id of the image that the caller means. Default: the caller gives an id. */
  readonly findImage?: ((image: string, abortOptions: AbortOptions) => Promise<string>) | undefined;
}

/** Errors of a download for which other hosts are missing. */
const NEEDS_PEERS = new Set<string | undefined>(['IMAGE_NOT_FOUND', 'IMAGE_UNKNOWN_PARTS', 'IMAGE_CHUNKS_ABSENT']);
/** How long a fetch waits for a first peer. Without one it uses what this host and the origin have. */
const MEET_WITHIN_MS = 8_000;
/** Each report of progress wakes the process that asked for the image. */
const REPORT_EVERY_MS = 100;

/**
 * Also rejects with the errors of `fetchImage` and `rebuildImage`, and with the signal's reason.
 * @throws DaemonError DAEMON_DESTINATION_EXISTS, DAEMON_BAD_REQUEST
 */
export async function fetchToFile(
  deps: FetchToFileDeps,
  request: FetchToFileRequest,
  options: AbortOptions & Progressing & ImageReceiver,
): Promise<FetchToFileReport> {
  const { clock, fetchLog, metrics, via = 'file' } = deps;
  if (request.destination !== undefined && request.overwrite !== true) await refuseExisting(request.destination);
  const startMs = clock.now();
  options.onProgress?.({ step: 'finding', image: request.image, doneBytes: 0, totalBytes: undefined });
  const isAlone = !(await meetPeer(deps, options.signal));
  const image = (await deps.findImage?.(request.image, options)) ?? request.image;
  const fetch = { image, via } as const;
  using _running = fetchLog?.fetchBegan?.({ via });
  let readerMs = 0;
  const onData = async (bytes: Uint8Array, offset: number): Promise<void> => {
    const sentAtMs = clock.now();
    await options.onData?.(bytes, offset);
    readerMs += clock.now() - sentAtMs;
  };
  try {
    const isCutOff = isAlone && deps.origin === undefined && deps.isRefused();
    const usable = isCutOff ? { ...deps, swarm: withoutPeers(deps.swarm) } : deps;
    const report = await fetchAndRebuild(usable, { ...request, image, isAlone }, { ...options, onData });
    const { bytesBySource } = report;
    countFetch(metrics, via, report);
    fetchLog?.fetchEnded({ ...fetch, durationMs: clock.now() - startMs, isOk: true, bytesBySource, readerMs });
    return report;
  } catch (error) {
    const ended = { via, result: options.signal?.aborted === true ? 'cancelled' : 'failed' };
    metrics.count('quarry_fetches_total', 1, ended);
    metrics.observe('quarry_fetch_seconds', (clock.now() - startMs) / 1000, ended);
    const { aborted: isStopped = false, reason } = options.signal ?? {};
    const displayed: unknown = isStopped ? reason : explained(error, deps.peerOfKey);
    fetchLog?.fetchEnded({
      ...fetch,
      durationMs: clock.now() - startMs,
      isOk: false,
      reason: codesOf(displayed)[0],
      message: messageOf(displayed),
    });
    throw error;
  }
}

async function fetchAndRebuild(
  deps: FetchToFileDeps,
  request: FetchToFileRequest & { readonly isAlone: boolean },
  {
    signal,
    onProgress: onAnyProgress,
    onFound,
    onData,
  }: AbortOptions & Progressing & ImageReceiver & { readonly onData: NonNullable<ImageReceiver['onData']> },
): Promise<FetchToFileReport> {
  const { clock, logger } = deps;
  const { destination, isAlone } = request;
  const ref = imageRef(request.image);
  const expectedHash = request.expectedHash === undefined ? undefined : parseImageHash(request.expectedHash);
  const startMs = clock.now();
  const onProgress = reportSometimes(clock, onAnyProgress);
  const reading: RebuildDeps = { ...deps, refetch: (wants, abortOptions) => deps.swarm.fetch(wants, abortOptions) };
  let foundId: ManifestId | undefined;
  /** Before anything is fetched where the manifest is known; after an ingest where it had to be made. */
  const found = async (manifest: Manifest): Promise<void> => {
    if (foundId === manifest.id) return;
    foundId = manifest.id;
    const dataBytes = dataBytesOf(manifest);
    if (destination !== undefined) await checkRoom(destination, dataBytes);
    await onFound?.({ imageBytes: manifest.imageBytes, dataBytes });
  };
  const fetched = await fetchImage(deps, ref, {
    signal,
    ingestInto: deps.domain,
    encoding: deps.encoding,
    onFound: found,
    ...(isAlone && { searchMs: 0 }),
    onProgress: ({ phase, presentBytes, wantedBytes, bytesBySource }) =>
      onProgress({
        step: phase,
        image: ref,
        doneBytes: presentBytes,
        totalBytes: wantedBytes,
        ...(bytesBySource && { bytesBySource }),
      }),
  }).catch((error: unknown) => {
    throw deps.peers() === 0 && deps.expectsPeers && !deps.origin && NEEDS_PEERS.has(errorCode(error))
      ? noPeers(ref, error, deps.whyAlone())
      : error;
  });
  const fetchedMs = clock.now();
  const mustMatch = expectedHash ?? (request.checkHash === true ? fetched.manifest.hash : undefined);
  if (request.checkHash === true && mustMatch === undefined) {
    throw new DaemonError(
      'DAEMON_BAD_REQUEST',
      `the hash of image ${ref} is unknown. Give it with --expect-hash, or omit --check-hash. Quarry checks every chunk in any case`,
    );
  }
  const { manifest } = fetched;
  await found(manifest);
  const rebuilding = {
    signal,
    expectedHash: mustMatch,
    onProgress: ({ rebuiltBytes, imageBytes }: RebuildProgress) =>
      onProgress({ step: 'rebuilding', image: ref, doneBytes: rebuiltBytes, totalBytes: imageBytes }),
  };
  if (destination !== undefined)
    await rebuildImage(reading, manifest, destination, { ...rebuilding, mayOverwrite: request.overwrite === true });
  else await sendImage(reading, manifest, { signal, expectedHash: mustMatch, onData });

  const { report } = fetched;
  const result: FetchToFileReport = {
    image: ref,
    destination: destination ?? '-',
    ...(fetched.rivals ? { rivals: fetched.rivals } : {}),
    imageBytes: report.imageBytes,
    // chunks that were already in the store count as local
    bytesBySource: { ...report.bytesBySource, local: report.bytesBySource.local + report.presentBytes },
    wireBytesBySource: report.wireBytesBySource,
    badChunks: report.badChunks,
    fetchMs: fetchedMs - startMs,
    rebuildMs: clock.now() - fetchedMs,
    isHashChecked: mustMatch !== undefined,
  };
  logger.info('image downloaded', { ...result });
  return result;
}

/** Reports at most every `REPORT_EVERY_MS`, and each new step at once. */
function reportSometimes(clock: Clock, onProgress: Progressing['onProgress']): (progress: Progress) => void {
  let last = { step: '', atMs: 0 };
  return (progress) => {
    const atMs = clock.now();
    if (progress.step === last.step && atMs - last.atMs < REPORT_EVERY_MS) return;
    last = { step: progress.step, atMs };
    onProgress?.(progress);
  };
}

/** Missing chunks are an error at once. The swarm itself waits a minute for a peer that has them. */
function withoutPeers(swarm: Swarm): Swarm {
  const fetch = async (): Promise<never> => {
    throw new CodedError('SWARM_NO_SOURCE', 'no other host is connected');
  };
  return { ...swarm, fetch };
}

/**
 * Waits for a first peer: a node that has just started has none yet. Resolves to false if there is still none. If a
 * seeder refuses this host, it waits only if there is an origin: the seeder may have too many connections at the
 * moment.
 */
async function meetPeer(deps: FetchToFileDeps, signal: AbortSignal | undefined): Promise<boolean> {
  const untilMs = deps.clock.now() + (deps.expectsPeers ? MEET_WITHIN_MS : 0);
  const mayMeet = (): boolean => deps.clock.now() < untilMs && (deps.origin !== undefined || !deps.isRefused());
  while (deps.peers() === 0 && mayMeet()) await deps.clock.sleep(50, { signal });
  return deps.peers() > 0;
}

function noPeers(image: ImageRef, cause: unknown, why = '"quarry doctor" finds the reason'): DaemonError {
  const message = `this host does not have the whole image ${image}, and no other host is connected: ${why}`;
  return new DaemonError('DAEMON_NO_PEERS', message, { cause, details: { image }, canRetry: true });
}

/** Replaces advice in errors by the words of the command line: the lower layers know no flags and no host names. */
export function explained(error: unknown, peerOfKey: (publicKey: Uint8Array) => string): unknown {
  if (!isCodedError(error) || error.code !== 'IMAGE_UNTRUSTED') return error;
  const { ref, publishers } = error.details;
  const peers = (Array.isArray(publishers) ? publishers : []).map((key) => peerOfKey(Buffer.from(String(key), 'hex')));
  const message = `this host does not trust the publisher of image ${String(ref)} (${peers.join(', ')}). If that is your seeder, add its peer id to trust.publishers`;
  return new DaemonError('DAEMON_PUBLISHER_UNTRUSTED', message, { cause: error, details: { image: ref, peers } });
}

async function refuseExisting(destination: string): Promise<void> {
  // `rebuildImage` checks this too, but only after the download.
  if (await exists(destination))
    throw new DaemonError('DAEMON_DESTINATION_EXISTS', `${destination} exists. To replace it, use --overwrite`, {
      details: { destination },
    });
}

function countFetch(metrics: Metrics, via: string, report: FetchToFileReport): void {
  metrics.count('quarry_fetches_total', 1, { via, result: 'ok' });
  metrics.observe('quarry_fetch_seconds', (report.fetchMs + report.rebuildMs) / 1000, { via, result: 'ok' });
  for (const [source, bytes] of Object.entries(report.bytesBySource))
    metrics.count('quarry_fetched_bytes_total', bytes, { source });
  metrics.count('quarry_bad_chunks_total', report.badChunks);
}
