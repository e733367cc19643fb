/**
 * How a host gets the secret of a private image: from its own records, or from a seeder. A seeder sends it if Glance
 * lets the host's caller download the image, or if the host proves that it knows all its chunks already.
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
  /** Undefined if no seeder sends it. Rejects only with the signal's reason. */
  find(key: ImageKey, options: AbortOptions): Promise<Uint8Array | undefined>;
  /** Keeps a secret that a seeder has sent. */
  keep(key: ImageKey, secret: Uint8Array): void;
  /** Keeps the secret and the caller's tokens for longer, because a download still waits for the image. */
  renew(key: ImageKey): void;
  /** See `ClusterImages.noteCaller`. */
  readonly noteCaller: (ref: ImageRef, tokens: GlanceTokens) => void;
  /** See `digestOfContent`. Undefined: this host lacks the manifest of the record, or one of its descriptors. */
  ofContent(record: ImageRecord): Promise<Uint8Array | undefined>;
}

export interface SecretSources {
  readonly seedersFor: (ref: ImageRef) => PeerId[];
  /** Resolves to no bytes if the seeder refuses, or to `STILL_CHECKING`. Rejects like `Network.call`. */
  readonly requestSecret: (seeder: PeerId, request: SecretRequest, options: Abortable) => Promise<Uint8Array>;
  /** See `ImageHandlers.findOwnTokens`. */
  readonly findOwnTokens: () => Promise<GlanceTokens | undefined>;
}

/** The time counts from the request of a download, or from the end of its wait for a seeder. */
const MEMORY = { keepMs: 600_000, maxWeight: 4096 };
/** Maximum silence of a seeder. A busy one must not send all hosts to Glance, so it gets more time than a search. */
const SILENCE_MS = 50_000;
/** Timeout for the check of a token. Each of its two requests can wait a minute for a worker of Glance. */
export const TOKEN_CHECK_MS = 150_000;
/** The answer of a seeder that still waits for Glance. */
export const STILL_CHECKING: Uint8Array = Uint8Array.of(0);
/** Time after which the next seeder is asked, too. */
const HEAD_START_MS = 3000;
const RETRY_MS = 500;
/**
 * A seeder asks Glance this many questions at once for one host. Further requests wait on the host: at the seeder they
 * would delay its other calls, and run into their timeouts.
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
  // The digest of a large image takes longer than the pause between two requests of its host.
  const digesting = createSingleFlight<Uint8Array | undefined>();
  const asking = createSemaphore(MAX_TOKEN_CHECKS);
  for (const map of [known, callers, ofContents]) closing.addEventListener('abort', map.clear);

  const findInRecords = (image: ImageKey): Uint8Array | undefined =>
    [image, possibleRawImageKey(image) ?? []]
      .flat()
      .flatMap((key) => byTopic.get(imageLocator(key)) ?? [])
      .find((record) => record.secret && context.isTrusted(record))?.secret;

  const askUntilAnswered = async (seeder: PeerId, request: SecretRequest, { signal }: Abortable): Promise<void> => {
    const { key } = request;
    let heardAtMs = clock.now();
    while (!signal.aborted && clock.now() - heardAtMs < SILENCE_MS && seedersFor(key.ref).includes(seeder)) {
      try {
        const answer = await requestSecret(seeder, request, { signal });
        if (answer.length === limits.digestBytes) return void known.set(imageLocator(key), answer);
        if (answer.length !== STILL_CHECKING.length)
          return logger.info('a seeder refuses the secret of a private image', { image: key.ref, peer: seeder });
        heardAtMs = clock.now();
      } catch (error) {
        logger.debug('a seeder did not answer a request for a secret', { image: key.ref, peer: seeder, error });
      }
      await clock.sleep(RETRY_MS, { signal }).catch(() => {}); // the loop checks the signal
    }
  };
  const askSeeders = async (key: ImageKey, signal: AbortSignal): Promise<void> => {
    if (known.get(imageLocator(key))) return;
    const tokens = callers.get(key.ref) ?? (await findOwnTokens());
    if (!tokens) return;
    const waves = createWaves(clock, () => known.get(imageLocator(key)) !== undefined, { signal });
    const ask = (seeder: PeerId): Promise<void> => askUntilAnswered(seeder, { key, tokens }, { signal });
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
