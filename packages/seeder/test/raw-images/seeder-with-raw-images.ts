import { createHash } from 'node:crypto';
import { rawImageRef, imageRef, publicScope } from '@quarry/content';
import type { DedupScope, ImageCatalog, Manifest, OriginImage, PackReference, PackCache } from '@quarry/content';
import { createMemoryImageCatalog, createMemoryPackCache } from '@quarry/content/memory';
import { createCompute, ingestImage, removeImage } from '@quarry/image';
import { createDirectoryOrigin } from '@quarry/origin';
import { createLifecycle, createSeededRandom, createVirtualClock, silentLogger } from '@quarry/runtime';
import type { Lifecycle, LogFields, VirtualClock } from '@quarry/runtime';
import { streamOf } from '../../../image/test/support/streams.ts';
import { openRawImageBuilder } from '../../src/raw-images/index.ts';
import type { RawImageBuilder, RawImageBuilderDeps } from '../../src/raw-images/index.ts';
import { createSigner } from '../../../daemon/test/support/signer.ts';

const clusterKey = createSigner();

interface SeedOptions {
  readonly format?: string | undefined;
  readonly dedupScope?: DedupScope;
  readonly hasHash?: boolean;
  /** The project that owns the image, which makes it a community image. */
  readonly owner?: string;
}

/**
 * An in-memory cache with a raw image builder. The clock is virtual, so attempts are retried or time out only when a
 * test advances it.
 */
export interface SeederWithRawImages {
  readonly cache: PackCache;
  readonly catalog: ImageCatalog;
  readonly clock: VirtualClock;
  readonly logger: typeof silentLogger;
  readonly lines: readonly (readonly [message: string, fields: LogFields | undefined])[];
  readonly limits: { maxBytes: number; arrivingBytes: number };
  builder(): RawImageBuilder;
  seed(
    name: string,
    bytes: Uint8Array,
    options?: SeedOptions,
  ): Promise<PackReference & { readonly manifest: Manifest }>;
  /** Resolves to the next log message about this image's raw image, including its reason. */
  outcome(name: string): Promise<string>;
  rawImageOf(name: string): Promise<Manifest | undefined>;
  restart(): Promise<void>;
  close(): Promise<void>;
}

export function createSeederWithRawImages(
  directory: string,
  more: Partial<RawImageBuilderDeps> = {},
): SeederWithRawImages {
  const [cache, catalog, clock] = [createMemoryPackCache(), createMemoryImageCatalog(), createVirtualClock()];
  const lines: [string, LogFields | undefined][] = [];
  let logged = Promise.withResolvers<void>();
  const log = (message: string, fields?: LogFields): void => {
    if (!/raw image|raw conversion|to raw/.test(message)) return;
    lines.push([message, fields]);
    logged.resolve();
    logged = Promise.withResolvers();
  };
  const logger = { ...silentLogger, info: log, warn: log, error: log };
  const limits = { maxBytes: Infinity, arrivingBytes: 0 };
  let warning: string | undefined;
  const deps = {
    cache,
    catalog,
    clock,
    logger,
    directory,
    signer: { ...createSigner(), authority: clusterKey },
    random: createSeededRandom(1),
    compute: createCompute({ maxThreads: 0 }),
    openDirectory: (path: string) => createDirectoryOrigin({ clock }, { directory: path }),
    setQemuImgWarning(message: string | undefined) {
      if (message && message !== warning) log(message);
      warning = message;
    },
    arrivingBytes: () => limits.arrivingBytes,
    freeBytes: async () => limits.maxBytes - cache.usage().cachedBytes,
    maxConversions: 2,
    ...more,
  };
  const forget: RawImageBuilderDeps['forget'] = (ref, which) => removeImage(deps, ref, { which });
  let lifecycle: Lifecycle = createLifecycle();
  let builder = openRawImageBuilder({ ...deps, forget }, lifecycle);
  const seen = new Set<unknown>();
  return {
    cache,
    catalog,
    clock,
    logger,
    lines,
    limits,
    builder: () => builder,
    async seed(name, bytes, { format, dedupScope = publicScope, hasHash = true, owner } = {}) {
      const [ref, imageBytes] = [imageRef(name), bytes.length];
      const hash = hasHash
        ? ({ algorithm: 'sha512', value: createHash('sha512').update(bytes).digest('hex') } as const)
        : undefined;
      const { manifest } = await ingestImage(deps, {
        ref,
        dedupScope,
        imageBytes,
        expectedHash: hash,
        bytes: streamOf(bytes),
      });
      const image: OriginImage = {
        ref,
        name,
        imageBytes,
        hash,
        format,
        version: '',
        owner,
        isOfUser: owner !== undefined,
      };
      const references = [cache.reference(manifest.packs), builder.keep(ref, manifest, image)];
      const release = (): void => {
        for (const reference of references) reference.release();
      };
      return { manifest, release };
    },
    async outcome(name) {
      for (;;) {
        const line = lines.find((one) => !seen.has(one) && (one[1]?.image ?? name) === name);
        if (!line) await logged.promise;
        else {
          seen.add(line);
          await new Promise(setImmediate); // the builder logs before it records the outcome
          const reason = line[1]?.reason;
          return typeof reason === 'string' ? `${line[0]}: ${reason}` : line[0];
        }
      }
    },
    async rawImageOf(name) {
      const [record] = await catalog.findRecords(rawImageRef(imageRef(name)));
      return record && (await catalog.findManifest(record.manifest));
    },
    async restart() {
      await lifecycle.close();
      lifecycle = createLifecycle();
      builder = openRawImageBuilder({ ...deps, forget }, lifecycle);
    },
    close: () => lifecycle.close(),
  };
}
