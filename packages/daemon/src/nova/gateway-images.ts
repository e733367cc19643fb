/** The gateway's interface to a node: opens, ingests and forgets images, using fresh metadata from Glance. */
import { imageLocator } from '@quarry/content';
import type {
  EncodingChoice,
  ImageCatalog,
  ImageLocator,
  ImageReads,
  ImageRecord,
  Manifest,
  ManifestId,
  Origin,
  OriginImage,
  PackLease,
  PackStore,
  ReadTurn,
  Signer,
  Swarm,
} from '@quarry/content';
import type { GlanceImage, ImageService } from '@quarry/gateway';
import { ingestImage, openImage, openSharedRead } from '@quarry/image';
import type { Compute, Trust } from '@quarry/image';
import type { BufferPool, Clock, Logger, Random } from '@quarry/runtime';
import { DaemonError } from '../common/daemon-error.ts';
import { findLocalManifest } from '../images/list-images.ts';

interface GatewayImagesDeps {
  readonly store: PackStore;
  readonly catalog: ImageCatalog;
  readonly swarm: Swarm & ImageReads;
  readonly compute: Compute;
  readonly signer: Signer;
  readonly trust: Trust;
  /** Glance as a caller's headers see it. */
  readonly glanceFor: (headers: Readonly<Record<string, string>>) => Origin;
  readonly encoding: EncodingChoice;
  readonly clock: Clock;
  readonly random: Random;
  readonly logger: Logger;
  /** Called when an image that passed through this host is published. */
  readonly onTaken: (record: ImageRecord, manifest: Manifest, way: 'upload' | 'download') => void;
  /** Called when an image is asked for. */
  readonly onAsked: (image: GlanceImage) => void;
  /** Has the whole cluster forget an image. */
  readonly forget: (image: GlanceImage) => Promise<void>;
  readonly stayWithinBudget: () => Promise<void>;
  /** Called every `GROW_EVERY_MS` while an image passes. */
  readonly growHeap: () => void;
  /** Whether this node should have peers, and is not connected to any. */
  readonly isLonely: () => boolean;
}

/** A stalled read gets a third of the gateway's stall time, so that there is time left to read from Glance. */
const STALLS = 3;

/**
 * How long a node that has just started waits for peers that know an image, and how long it asks for parts of an image.
 * Nova waits meanwhile. Peers that do not know an image are asked again while this node waits for its turn to read
 * Glance.
 */
const PATIENCE_MS = 1000;
const GROW_EVERY_MS = 5000;

export function createGatewayImages(deps: GatewayImagesDeps, options: { readonly stallMs: number }): ImageService {
  const { store, catalog, swarm } = deps;
  /**
   * Each false manifest makes a download of Nova fail at its end, and a compromised node can create any number. After
   * the first, Nova receives the image only if a trusted publisher signed it or its complete hash was checked.
   */
  const wrongManifests = new Set<ManifestId>();
  /** Turns to read an image from Glance for the cluster. The ingest removes the turn and ends it. */
  const turns = new Map<ImageLocator, ReadTurn>();

  return {
    async open(image, { caller, offset, length, signal, onProgress }) {
      deps.onAsked(image);
      const { ref, imageBytes, hash, domain } = image;
      const known = { ref, name: ref, imageBytes, hash, domain, format: undefined };
      const { origin, described } = lazyOrigin(deps.glanceFor(credentialsIn(caller.headers)), known);
      return await openImage(
        { ...deps, wrongManifests },
        { ref, imageBytes, hash, domain },
        {
          signal,
          offset,
          length,
          origin,
          described,
          stallMs: options.stallMs / STALLS,
          patienceMs: PATIENCE_MS,
          findPatienceMs: deps.isLonely() ? PATIENCE_MS : 0,
          isHashedFirst: deps.trust.publishers.length === 0 || wrongManifests.size > 0,
          onProgress,
        },
      );
    },
    async take(image, bytes, { stored, algorithm, confirm, signal, onDone }) {
      const locator = stored && imageLocator(stored);
      const turn = locator && turns.get(locator);
      if (locator) turns.delete(locator);
      let lease: PackLease | undefined;
      let cancelGrowth = (): void => {};
      const growHeap = (): void => {
        deps.growHeap();
        cancelGrowth = deps.clock.after(GROW_EVERY_MS, growHeap);
      };
      growHeap();
      try {
        // The original image must not be evicted while the chunks of its snapshot are looked up.
        const original = image.baseImage && (await findLocalManifest(catalog, image.baseImage));
        if (original) lease = store.lease(original.packs);
        const { ref, domain } = image;
        const { record, manifest } = await ingestImage(
          deps,
          { ref, domain, bytes, hash: algorithm, ...(onDone && { pool: givingTo(onDone) }) },
          {
            signal,
            encoding: deps.encoding,
            discardOnFailure: true,
            // Glance keeps the image. After a crash it is read from Glance again, so Nova need not wait for this disk.
            isDurable: false,
            isAwaited: turn !== undefined,
            onProgress: ({ newPacks }) => turn?.progress(newPacks),
            async confirm({ hash, imageBytes }) {
              if (hash) await confirm({ hash, imageBytes });
            },
          },
        );
        turn?.end({ isPublished: true });
        deps.onTaken(record, manifest, stored ? 'download' : 'upload');
      } finally {
        cancelGrowth();
        turn?.end({ isPublished: false });
        lease?.release();
        await deps.stayWithinBudget();
      }
    },
    forget: (image) => deps.forget(image),
    async openOriginRead({ image, signal }) {
      if (!image) return swarm.openOriginRead({ signal });
      const { turn, read } = await openSharedRead({ ...deps, reads: swarm }, image, { signal });
      const locator = imageLocator(image);
      turns.set(locator, turn);
      return {
        take: (bytes, waiting) => read.take(bytes, waiting),
        isAwaited: () => turn.isAwaited(),
        release() {
          read.release();
          if (turns.get(locator) !== turn) return; // the image is being taken in
          turns.delete(locator);
          turn.end({ isPublished: false });
        },
      };
    },
  };
}

/**
 * The headers that name the caller and the request. Headers about this one transfer (range, connection) are left out.
 */
function credentialsIn(headers: Readonly<Record<string, string>>): Readonly<Record<string, string>> {
  return Object.fromEntries(Object.entries(headers).filter(([name]) => name.startsWith('x-')));
}

/** A pool that passes returned buffers to `give`. An ingest never takes buffers from it. */
function givingTo(give: (bytes: Uint8Array) => void): BufferPool {
  return { bufferBytes: 0, take: () => new Uint8Array(0), give };
}

/** What is known of an image before the origin was asked for more than its record. */
type KnownImage = Omit<OriginImage, 'version'>;

/**
 * Describes an image only when its first byte is needed, so a read from the store costs two requests to Glance instead
 * of three. The description must match the known metadata.
 */
export function lazyOrigin(
  origin: Origin,
  known: KnownImage,
): { readonly origin: Origin; readonly described: OriginImage } {
  const placeholder: OriginImage = { ...known, version: 'not asked yet' };
  let asked: Promise<OriginImage> | undefined;
  const describe = async (): Promise<OriginImage> => {
    const described = await origin.describe(known.ref);
    const isSame = described.imageBytes === known.imageBytes && described.hash?.value === known.hash?.value;
    if (isSame) return described;
    throw new DaemonError('DAEMON_IMAGE_CHANGED', `image ${known.ref} was replaced during the download. Try again`, {
      details: { image: known.ref },
      canRetry: true,
    });
  };
  /** For all reads of the image: the read that asked first may end while others still wait for the answer. */
  const described = (): Promise<OriginImage> => {
    asked ??= describe().catch((error: unknown) => {
      asked = undefined;
      throw error;
    });
    return asked;
  };
  return {
    described: placeholder,
    origin: {
      kind: origin.kind,
      describe: (ref, waiting) => origin.describe(ref, waiting),
      list: (waiting) => origin.list(waiting),
      async *open(_, options = {}) {
        yield* origin.open(await described(), options);
      },
      canRange: () => origin.canRange(placeholder),
      async close() {},
    },
  };
}
