/**
 * Obtains the secret of a private image from this host's own records or from a seeder. A seeder releases the secret if
 * Glance allows the host's caller to download the image, or if the host proves that it already knows all of the image's
 * chunks.
 */
import { asImage, deriveImageSecret, imageLocator, limits } from '@quarry/content';
import { possibleRawImageKey } from '@quarry/content';
import type { ImageKey, ImageRecord, ImageRef, ManifestId, PeerId } from '@quarry/content';
import { createExpiringMap, createSemaphore, createSingleFlight } from '@quarry/runtime';
import type { Abortable, AbortOptions } from '@quarry/runtime';
import type { ImagesContext } from './context.ts';
import { digestOfContent } from './digest-of-content.ts';
import type { LocalImages } from './local-images.ts';
import { createWaves } from './peer-requests.ts';
import type { GlanceTokens, SecretRequest } from './sign-messages.ts';

export interface Secrets {
  /** Returns the image's secret, or undefined if no seeder provides it. Rejects only with the signal's reason. */
  find(key: ImageKey, options: AbortOptions): Promise<Uint8Array | undefined>;
  /** Remembers a secret received from a seeder. */
  keep(key: ImageKey, secret: Uint8Array): void;
  /** Extends the TTL of the secret and the caller's tokens, because a download is still waiting for the image. */
  renew(key: ImageKey): void;
  /** See `ClusterImages.noteCaller`. */
  readonly noteCaller: (ref: ImageRef, tokens: GlanceTokens) => void;
  /**
   * See `digestOfContent`. Returns undefined if this host is missing the record's manifest or one of its descriptors.
   */
  ofContent(record: ImageRecord): Promise<Uint8Array | undefined>;
}

export interface SecretSources {
  readonly seedersFor: (ref: ImageRef) => PeerId[];
  /**
   * Resolves to the secret, to an empty array if the seeder refuses, or to `STILL_CHECKING`. Rejects with the errors of
   * `Network.call`.
   */
  readonly requestSecret: (seeder: PeerId, request: SecretRequest, options: Abortable) => Promise<Uint8Array>;
  /** See `ImageHandlers.findOwnTokens`. */
  readonly findOwnTokens: () => Promise<GlanceTokens | undefined>;
}

/** The TTL of secrets and tokens starts when a download is requested, or when it stops waiting for a seeder. */
const MEMORY = { keepMs: 600_000, maxWeight: 4096 };
/**
 * How long a seeder can stay unresponsive. This exceeds the search timeout so that a busy seeder does not make all
 * hosts fall back to Glance.
 */
const SILENCE_MS = 50_000;
/** Timeout for validating a token. Each of the two requests involved can wait a minute for a Glance worker. */
export const TOKEN_CHECK_MS = 150_000;
/** The response of a seeder that is still waiting for Glance to validate the token. */
export const STILL_CHECKING: Uint8Array = Uint8Array.of(0);
/** How long to wait for a seeder before also querying the next one. */
const HEAD_START_MS = 3000;
const RETRY_MS = 500;
/**
 * Maximum number of concurrent token checks that a seeder sends to Glance for one host. Further requests queue on the
 * host, because at the seeder they would delay the host's other calls and time out.
 */
export const MAX_TOKEN_CHECKS = 8;

export function createSecrets(
  context: Pick<
    ImagesContext,
    'signer' | 'catalog' | 'cache' | 'isSeeder' | 'isTrusted' | 'limited' | 'clock' | 'logger'
  >,
  { byTopic }: LocalImages,
  { seedersFor, requestSecret, findOwnTokens }: SecretSources,
  closing: AbortSignal,
): Secrets {
  const { clock, logger } = context;
  const known = createExpiringMap<string, Uint8Array>(clock, MEMORY);
  const callers = createExpiringMap<ImageRef, GlanceTokens>(clock, MEMORY);
  const ofContents = createExpiringMap<string, Uint8Array>(clock, MEMORY);
  // Share concurrent computations, because digesting a large image takes longer than the interval between a host's
  // requests.
  const digesting = createSingleFlight<Uint8Array | undefined>();
  const asking = createSemaphore(MAX_TOKEN_CHECKS);
  for (const map of [known, callers, ofContents]) closing.addEventListener('abort', map.clear);

  const findInRecords = (image: ImageKey): Uint8Array | undefined =>
    [image, possibleRawImageKey(image) ?? []]
      .flat()
      .flatMap((key) => byTopic.get(imageLocator(key)) ?? [])
      .find((record) => record.secret && context.isTrusted(record))?.secret;

  const pollForSecret = async (seeder: PeerId, request: SecretRequest, { signal }: Abortable): Promise<void> => {
    const { key } = request;
    let heardAtMs = clock.now();
    while (!signal.aborted && clock.now() - heardAtMs < SILENCE_MS && seedersFor(key.ref).includes(seeder)) {
      try {
        const answer = await requestSecret(seeder, request, { signal });
        if (answer.length === limits.digestBytes) return void known.set(imageLocator(key), answer);
        if (answer.length !== STILL_CHECKING.length)
          return logger.info('seeder refused to release the secret of a private image', {
            image: key.ref,
            peer: seeder,
          });
        heardAtMs = clock.now();
      } catch (error) {
        logger.debug('seeder did not respond to a request for an image secret', {
          image: key.ref,
          peer: seeder,
          error,
        });
      }
      await clock.sleep(RETRY_MS, { signal }).catch(() => {}); // the loop checks the signal
    }
  };
  const askSeeders = async (key: ImageKey, signal: AbortSignal): Promise<void> => {
    if (known.get(imageLocator(key))) return;
    const tokens = callers.get(key.ref) ?? (await findOwnTokens());
    if (!tokens) return;
    const waves = createWaves(clock, () => known.get(imageLocator(key)) !== undefined, { signal });
    const ask = (seeder: PeerId): Promise<void> => pollForSecret(seeder, { key, tokens }, { signal });
    await waves.sendQuery(seedersFor(key.ref), ask, () => HEAD_START_MS);
    await waves.linger(TOKEN_CHECK_MS);
  };
  const digestManifest = async (id: ManifestId): Promise<Uint8Array | undefined> => {
    const manifest = await context.catalog.findManifest(id);
    const digest = manifest && (await digestOfContent(context.cache, manifest));
    return digest && !closing.aborted ? ofContents.set(id, digest) : undefined;
  };

  return {
    async find(key, options) {
      const image = asImage(key);
      if (context.isSeeder) return await deriveImageSecret(context.signer, image);
      const here = findInRecords(image) ?? known.get(imageLocator(image));
      if (here) return here;
      await asking.run(() => context.limited(TOKEN_CHECK_MS, options, (signal) => askSeeders(image, signal)), options);
      return known.get(imageLocator(image));
    },
    keep: (key, secret) => void known.set(imageLocator(asImage(key)), secret),
    renew(key) {
      if (closing.aborted) return;
      const secret = known.get(imageLocator(key));
      const tokens = callers.get(key.ref);
      if (secret) known.set(imageLocator(key), secret);
      if (tokens) callers.set(key.ref, tokens);
    },
    noteCaller: (ref, tokens) => {
      if (!closing.aborted) callers.set(ref, tokens);
    },
    ofContent: async ({ manifest: id }) =>
      ofContents.get(id) ?? (await digesting.run(id, () => digestManifest(id), {})),
  };
}
