import type { BytesBySource, ImageRecord, ImageRef } from '@quarry/content';
import type { GlanceCaller, GlanceImage, PreparedDisks, ReadableImage } from '@quarry/gateway';
import { createSingleFlight, errorCode, messageOf } from '@quarry/runtime';
import type { Abortable, Waiting } from '@quarry/runtime';
import { within } from '../../common/waiting.ts';
import type { FetchLog } from '../../fetch-records/fetch-recorder.ts';
import type { Metrics } from '../../metrics/metrics.ts';
import { chooseProof, findObstacle, isSnapshot, planDisk, withoutUnchecked } from './decide.ts';
import type { Publishers, Snapshot } from './decide.ts';
import type { metrics } from './index.ts';
import { PlacerError } from './placer/placer.ts';
import type { Placer } from './placer/placer.ts';
import { openChunkedImage } from '@quarry/image';
import type { ChunkedImage, StreamDeps } from '@quarry/image';
import { CLUSTER_BYTES, encodeDisk, Qcow2Error, readClusterMap } from '@quarry/qcow2';
import type { BaseDigests } from './base-digests.ts';

export interface PreparerDeps extends Publishers, DiskMakerDeps {
  /** Whether it is the public key of this host. */
  readonly isOwn: (publisher: Uint8Array) => boolean;
  readonly placer: Placer;
  readonly nova: Pick<NovaApi, 'imageOf'>;
  readonly metrics: Pick<Metrics<keyof typeof metrics>, 'count' | 'observe'>;
  readonly fetchLog: FetchLog;
}

type PrepareOptions = Parameters<PreparedDisks['prepare']>[1];

interface Plan {
  readonly snapshot: Snapshot;
  /** Says which chunks the snapshot is made of. */
  readonly record: ImageRecord;
  /** The original image in Nova's `_base`. Undefined if it is not there. */
  readonly basePath: string | undefined;
}

/** Maximum time to find out whether a disk can be prepared. Nova waits for the answer. */
const PLAN_MS = 3000;
/**
 * Maximum time to prepare a disk. Proxies in front of the gateway close connections that are silent for ten minutes.
 */
const PREPARE_MS = 8 * 60_000;
/** Maximum number of snapshots to remember. */
const MAX_REMEMBERED = 1024;

/**
 * Prepares disks while Nova waits for the download of a snapshot. If that is not possible, Nova gets the whole
 * snapshot, and the log has the reason.
 */
export function createPreparer(deps: PreparerDeps): PreparedDisks {
  const { catalog, swarm, placer, nova, metrics, fetchLog, clock, logger } = deps;
  const writeDisk = createDiskWriter(deps);
  const skipped = new Set<ImageRef>();
  /** Found when Nova asked for the metadata. Nova asks for the data right afterwards. */
  const found = new Map<ImageRef, readonly ImageRecord[]>();

  async function findRecords({ ref, imageBytes, hash, domain }: Snapshot, { signal }: Abortable) {
    const there = await swarm.findRecords(ref, { signal, imageBytes, hash, domain, isFromAll: true });
    const here = await catalog.findRecords(ref, { signal });
    return await withoutUnchecked([...there, ...here], { isOwn: deps.isOwn, catalog });
  }

  /**
   * Undefined: Nova is not about to create a disk from this image. Rejects if it is, and the disk cannot be prepared.
   */
  async function findPlan(image: GlanceImage, caller: GlanceCaller, waiting: Abortable): Promise<Plan | undefined> {
    if (!isSnapshot(image)) return undefined;
    const { ref, instance, baseImage } = image;
    const { isSpawning, reason, basePath } = await placer.look({ snapshot: ref, instance, base: baseImage }, waiting);
    if (!isSpawning) return undefined;
    const obstacle = findObstacle(image) ?? reason;
    if (obstacle !== undefined) throw new Error(obstacle);
    const [startedFrom, records] = await Promise.all([
      nova.imageOf(instance, caller, waiting),
      found.get(ref) ?? findRecords(image, waiting),
    ]);
    if (startedFrom !== ref) throw new Error('Nova starts the instance that it names from another image');
    const record = chooseProof(image, records, deps);
    if ('reason' in record) throw new Error(record.reason);
    if (found.size >= MAX_REMEMBERED) found.clear();
    found.set(ref, records);
    return { snapshot: image, record, basePath };
  }

  function skip({ ref, instance }: GlanceImage, error: unknown): false {
    if (skipped.has(ref)) return false;
    if (skipped.size >= MAX_REMEMBERED) skipped.clear();
    skipped.add(ref);
    metrics.count('quarry_unshelve_disks_total', 1, { result: 'downloaded' });
    const reason = messageOf(error);
    // The placer has waited for a file that Nova creates when its download begins.
    const isUnexpected = errorCode(error) === 'PLACER_NO_DOWNLOAD';
    logger[isUnexpected ? 'warn' : 'info'](`Nova downloads the whole snapshot: ${reason}`, { image: ref, instance });
    return false;
  }

  return {
    async expects(image, { caller, signal }) {
      try {
        return (await within(clock, PLAN_MS, signal, (waiting) => findPlan(image, caller, waiting))) !== undefined;
      } catch (error) {
        signal.throwIfAborted();
        return skip(image, error);
      }
    },
    async prepare(image, { openImage, caller, startedAtMs, signal }) {
      const sending = { isComplete: false };
      try {
        const plan = await within(clock, PLAN_MS, signal, (waiting) => findPlan(image, caller, waiting));
        if (!plan) return false;
        fetchLog.fetchBegan(image.ref, 'unshelve');
        const disk = await within(clock, PREPARE_MS, signal, (waiting) =>
          writeDisk(plan, { openImage, startedAtMs, sending }, waiting),
        );
        const { ref, instance } = plan.snapshot;
        const durationMs = clock.now() - startedAtMs;
        logger.info('prepared the disk of an instance', {
          audit: true,
          image: ref,
          instance,
          changedBytes: disk.changedBytes,
          durationMs,
        });
        fetchLog.fetchEnded({
          image: ref,
          via: 'unshelve',
          durationMs,
          isOk: true,
          bytesBySource: disk.bytesBySource(),
        });
        metrics.count('quarry_unshelve_disks_total', 1, { result: 'prepared' });
        metrics.observe('quarry_unshelve_seconds', durationMs / 1000);
        return true;
      } catch (error) {
        signal.throwIfAborted();
        // Without an answer, the placer may have replaced the file of Nova's download: the image must not follow.
        const isAnswer = error instanceof PlacerError && error.code !== 'PLACER_UNREACHABLE';
        if (sending.isComplete && !isAnswer) throw error;
        return skip(image, error);
      } finally {
        found.delete(image.ref);
      }
    },
    deleted(ref) {
      skipped.delete(ref);
      within(clock, PLAN_MS, undefined, (waiting) => placer.release({ snapshot: ref }, waiting)).catch(
        (error: unknown) =>
          logger.warn('the placer does not answer. It removes what is left of the snapshot when it starts', {
            image: ref,
            error,
          }),
      );
    },
  };
}

/** Returns a function that writes the disk of an instance, and first its original image if Nova does not have it. */
function createDiskWriter(deps: PreparerDeps) {
  const { placer, clock } = deps;
  const adding = createSingleFlight<{ readonly basePath: string }>();

  async function addBase(ref: ImageRef, { image, bytes }: ReadableImage, waiting: Abortable): Promise<string> {
    if (image.isSigned) throw new Error(`the original image ${ref} has a signature, which Nova may verify`);
    const wanted = { image: ref, format: image.diskFormat ?? 'unknown' };
    const { basePath } = await adding.run(ref, (signal) => placer.addBase(wanted, bytes, { signal }), waiting);
    return basePath;
  }

  return async function writeDisk(
    { snapshot, record, basePath: knownPath }: Plan,
    {
      openImage,
      startedAtMs,
      sending,
    }: Pick<PrepareOptions, 'openImage' | 'startedAtMs'> & { readonly sending: { isComplete: boolean } },
    waiting: Abortable,
  ): Promise<MadeDisk> {
    const { ref, instance, baseImage } = snapshot;
    const basePath = knownPath ?? (await addBase(baseImage, await openImage(baseImage), waiting));
    const disk = await makeDisk(deps, { record, basePath }, waiting);
    const bytes = async function* (): AsyncGenerator<Uint8Array, void, undefined> {
      yield* disk.bytes;
      sending.isComplete = true;
    };
    const startedMs = clock.wallMs() - (clock.now() - startedAtMs);
    await placer.place({ snapshot: ref, instance, startedMs }, bytes(), waiting);
    return disk;
  };
}

const TOKENS = ['x-auth-token', 'x-service-token'];

export type NovaApi = ReturnType<typeof createNovaApi>;

/** Asks with the tokens of the download, which Nova on this host has sent. */
export function createNovaApi({ url }: { readonly url: string }) {
  const base = url.replace(/\/+$/, '');
  const get = async (path: string, headers: Readonly<Record<string, string>>, { signal }: Waiting) => {
    try {
      return await fetch(`${base}${path}`, { headers, redirect: 'error', ...(signal && { signal }) });
    } catch (cause) {
      signal?.throwIfAborted();
      throw new Error(`Nova does not answer at ${base}. Check unshelve.nova`, { cause });
    }
  };
  return {
    /**
     * The image from which an instance is started. Only Nova sets it. The properties of an image prove nothing: a user
     * who makes an image can write any instance into them.
     */
    async imageOf(instance: string, { headers }: GlanceCaller, waiting: Waiting): Promise<string | undefined> {
      const tokens = Object.entries(headers).filter(([name]) => TOKENS.includes(name));
      const response = await get(`/servers/${instance}`, Object.fromEntries(tokens), waiting);
      if (!response.ok) {
        await response.body?.cancel();
        throw new Error(`Nova does not show the instance (HTTP ${response.status})`);
      }
      const { server } = (await response.json()) as { readonly server?: { readonly image?: { readonly id?: string } } };
      return server?.image?.id;
    },
    /** Rejects if nothing answers at this URL. */
    async check(waiting: Waiting): Promise<void> {
      await (await get('', {}, waiting)).body?.cancel();
    },
  };
}

interface DiskMakerDeps extends StreamDeps {
  readonly baseDigests: Pick<BaseDigests, 'find'>;
}

interface DiskRequest {
  /** The signed record of the snapshot, which the caller has decided to trust. */
  readonly record: ImageRecord;
  /** The original image as this host has it in `_base`: raw. */
  readonly basePath: string;
}

export interface MadeDisk {
  /** A qcow2 file with the original image as its backing file, from front to back. Can be read once. */
  readonly bytes: AsyncIterable<Uint8Array>;
  readonly fileBytes: number;
  /** Bytes of the disk that differ from the original image and are not zeros. */
  readonly changedBytes: number;
  /** Sources of the snapshot, after `bytes` was read. Data that the original image has counts as local. */
  bytesBySource(): BytesBySource;
}

/**
 * Makes the disk of which the snapshot was taken. Fetches only chunks that differ from the original image. The signal
 * also ends `bytes`.
 * @throws Qcow2Error QCOW2_UNSUPPORTED, as `openChunkedImage`, and the system's error if `basePath` cannot be read
 */
export async function makeDisk(
  deps: DiskMakerDeps,
  { record, basePath }: DiskRequest,
  { signal }: Waiting,
): Promise<MadeDisk> {
  const snapshot = await openChunkedImage(deps, record, { signal });
  if (!snapshot) throw new Qcow2Error('QCOW2_UNSUPPORTED', `the snapshot ${record.ref} is compressed`);
  const [map, original] = await Promise.all([
    readClusterMap((clusters) => readClusters(snapshot, clusters), record.imageBytes),
    deps.baseDigests.find(basePath, { signal }),
  ]);
  const { data, chunks, zeroed } = planDisk(map, snapshot.digests, original);
  const { virtualBytes } = map;
  const { head, fileBytes } = encodeDisk({ virtualBytes, backingFile: basePath, backingFormat: 'raw', data, zeroed });
  return {
    bytes: diskBytes(head, fileBytes, snapshot, chunks),
    fileBytes,
    changedBytes: fileBytes - head.length,
    bytesBySource() {
      const { peer, seeder } = snapshot.fetched;
      return { local: Math.max(0, record.imageBytes - peer - seeder), peer, seeder, origin: 0 };
    },
  };
}

async function readClusters(snapshot: ChunkedImage, clusters: readonly number[]): Promise<Uint8Array> {
  const bytes = new Uint8Array(clusters.length * CLUSTER_BYTES);
  let at = 0;
  for await (const part of snapshot.read(Uint32Array.from(clusters))) {
    bytes.set(part, at);
    at += part.length;
  }
  return bytes;
}

async function* diskBytes(
  head: Uint8Array,
  fileBytes: number,
  snapshot: ChunkedImage,
  chunks: Uint32Array,
): AsyncGenerator<Uint8Array, void, undefined> {
  yield head;
  let leftBytes = fileBytes - head.length;
  for await (const part of snapshot.read(chunks)) {
    leftBytes -= part.length;
    yield part;
  }
  // The file of the snapshot may end within its last cluster.
  if (leftBytes > 0) yield new Uint8Array(leftBytes);
}
