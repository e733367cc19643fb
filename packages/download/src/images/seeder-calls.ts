/** The client and server sides of the seeder RPC that is defined in `sign-messages.ts`. */
import {
  asImage,
  deriveImageSecret,
  digestHex,
  imageKeyOf,
  imageLocator,
  isImageProof,
  makeImageProof,
  possibleRawImageKey,
} from '@quarry/content';
import type { ImageRef, PeerId } from '@quarry/content';
import { createRequestLimit, SwarmError } from '@quarry/network/messages';
import { createExpiringMap, createKeyedSemaphore, unlessAborted } from '@quarry/runtime';
import type { Abortable } from '@quarry/runtime';
import { awaitSignature } from './await-signature.ts';
import type { ImagesContext } from './context.ts';
import { descriptorBlob, manifestBlob, type Blob } from './find-blobs.ts';
import type { ImageHandlers, SeederCalls } from './images-port.ts';
import type { LocalImages } from './local-images.ts';
import { topicsOf } from './records.ts';
import { createSecrets, MAX_TOKEN_CHECKS, STILL_CHECKING, TOKEN_CHECK_MS } from './secrets.ts';
import type { Secrets } from './secrets.ts';
import { MAX_REASON_LENGTH, MAX_SIGN_MESSAGE_BYTES, seederRequest, signAnswer } from './sign-messages.ts';
import type { SecretRequest, SeederRequest, SignRequest } from './sign-messages.ts';

const CALL_NAME = 'images/seeder';
/** Per-peer request rate limit. A host polls for every image that it is waiting for or offering. */
const REQUEST_LIMIT = { burst: 1024, perSecond: 128 };
const CHECKS = { keepMs: TOKEN_CHECK_MS, maxWeight: 4096 };
/**
 * Time after which a seeder responds that it is still waiting for Glance. Must be less than the call timeout of 10 s.
 */
const REPORT_CHECK_MS = 5000;
/**
 * Maximum number of running and queued token checks per peer. A check can outlive the RPC that started it, so the RPC
 * limits do not bound the number of checks.
 */
const MAX_PENDING_CHECKS = 8 * MAX_TOKEN_CHECKS;
const NOTHING = new Uint8Array();
/** Minimum interval between reports that a manifest has no source. */
const REPORT_EVERY_MS = 2000;
/** Maximum size of a manifest that a seeder requests from a host. An extent usually takes 3 to 5 bytes. */
const MAX_HOST_MANIFEST_BYTES = 16 * 2 ** 20;

export function createSeederCalls(
  context: ImagesContext,
  local: LocalImages,
  ownHandlers: () => ImageHandlers | undefined,
  closing: AbortSignal,
): SeederCalls & { readonly secrets: Secrets } {
  const { network, tracker, clock, logger } = context;
  const reported = createExpiringMap<string, true>(clock, { keepMs: REPORT_EVERY_MS, maxWeight: 1024 });
  closing.addEventListener('abort', reported.clear);

  const call = async (peer: PeerId, request: SeederRequest, { signal }: Abortable): Promise<Uint8Array> => {
    // Let a slow dial continue after this request is aborted, so that the next request can use the connection.
    const dialled = network.dial(peer, tracker.members().get(peer)?.addresses ?? [], { signal: closing });
    await unlessAborted(dialled, { signal });
    if (!tracker.isSeeder(peer)) throw new SwarmError('SWARM_REFUSED', 'the peer does not have a seeder certificate');
    return await network.call(peer, CALL_NAME, seederRequest.encode(request), {
      maxBytes: MAX_SIGN_MESSAGE_BYTES,
      signal,
    });
  };

  const seedersFor = (ref: ImageRef): PeerId[] => {
    // Include connected seeders. A busy seeder can drop out of the tracker's member list within seconds while its
    // connections stay open, and hosts must not fall back to the origin in that case.
    const connected = network.peers().filter((peer) => tracker.isSeeder(peer));
    const seeders = new Set([...context.seeders(), ...connected, ...(context.isSeeder ? [network.peerId] : [])]);
    const rankOf = (peer: PeerId): string => digestHex(Buffer.from(`${ref} ${peer}`));
    return [...seeders].sort((a, b) => rankOf(a).localeCompare(rankOf(b), 'en'));
  };

  const secrets = createSecrets(
    context,
    local,
    {
      seedersFor,
      requestSecret: (seeder, secret, options) => call(seeder, { secret }, options),
      findOwnTokens: async () => await ownHandlers()?.findOwnTokens(),
    },
    closing,
  );

  const askSeeder: SeederCalls['askSeeder'] = async (seeder, request, options) => {
    const signal = options.signal ? AbortSignal.any([options.signal, closing]) : closing;
    const own = seeder === network.peerId ? ownHandlers() : undefined;
    if (own) return await own.onSignRequest(request, { peer: seeder, signal, hasSignedContent: async () => false });
    if (request.kind === 'await' || request.kind === 'follow') secrets.renew(request.key);
    const ofContent = request.offer && (await secrets.ofContent(request.offer));
    const proof = ofContent && makeImageProof(ofContent, network.peerId, seeder);
    const answer = signAnswer.decode(await call(seeder, { sign: { ...request, proof } }, { signal }));
    const { secret, ...rest } = answer;
    if (secret) secrets.keep(request.key, secret);
    return rest;
  };

  const logFailure = (error: unknown): void => logger.debug('failed to send a report to a seeder', { error });
  const report = (ref: ImageRef, request: SeederRequest): void => {
    for (const seeder of seedersFor(ref).filter((peer) => peer !== network.peerId))
      call(seeder, request, { signal: closing }).catch(logFailure);
  };

  const requestBlob = <T>(peer: PeerId, blob: Blob<T>, { signal }: Abortable): Promise<T | undefined> => {
    const maxBytes = Math.min(blob.maxBytes, MAX_HOST_MANIFEST_BYTES);
    const request = { name: blob.name, request: blob.request(peer), maxBytes, signal };
    return context.requestFromPeer(peer, request, (bytes) => blob.open(bytes));
  };

  return {
    secrets,
    seedersFor,
    askSeeder,
    awaitSignature(key, options) {
      const nameOf = (peer: PeerId): string => tracker.members().get(peer)?.host || peer;
      return awaitSignature({ clock, seedersFor, askSeeder, nameOf }, key, options);
    },
    reportNoSource(record, { isPrefetch } = { isPrefetch: false }) {
      const name = `${record.manifest} ${isPrefetch}`;
      if (closing.aborted || reported.get(name)) return;
      reported.set(name, true);
      const image = asImage(record);
      const key = imageKeyOf(image);
      const [first] = seedersFor(image.ref);
      // If the seeder has lost the image, `refill` makes it read the image again.
      if (key && first) askSeeder(first, { kind: 'refill', key, isPrefetch }, { signal: closing }).catch(logFailure);
      report(image.ref, { noSource: record });
    },
    reportUnsignedBase(key) {
      const [first] = seedersFor(key.ref);
      if (first) askSeeder(first, { kind: 'base', key }, { signal: closing }).catch(logFailure);
    },
    reportUpload: (ref) => report(ref, { upload: ref }),
    requestManifest: (peer, record, options) =>
      requestBlob(peer, manifestBlob(record, topicsOf(record)[0] ?? '', network.peerId), options),
    requestDescriptor: (peer, pack, { secret, signal }) =>
      requestBlob(peer, descriptorBlob(pack, secret, network.peerId), { signal }),
  };
}

/** Serves the seeder RPC to other hosts. Returns a function that unregisters the handler. */
export function serveSeederCalls(
  context: ImagesContext,
  { local, secrets }: { readonly local: LocalImages; readonly secrets: Secrets },
  handlers: ImageHandlers,
): () => void {
  const { network, tombstones, signer, logger } = context;
  const admits = createRequestLimit(context.clock, REQUEST_LIMIT);
  const ofPeer = createKeyedSemaphore(MAX_TOKEN_CHECKS);
  const pendingChecks = new Map<PeerId, number>();

  const checks = createExpiringMap<string, Promise<boolean | undefined> | undefined>(context.clock, CHECKS);
  /**
   * Starts or joins a token check. A check outlives the call that started it, so that the next call can pick up its
   * result.
   */
  const checkTokens = (request: SecretRequest, peer: PeerId): Promise<boolean | undefined> => {
    const name = `${peer} ${digestHex(seederRequest.encode({ secret: request }))}`;
    const running = checks.get(name);
    if (running) return running;
    const waiting = pendingChecks.get(peer) ?? 0;
    if (waiting >= MAX_PENDING_CHECKS)
      throw new SwarmError('SWARM_REFUSED', 'too many pending token checks. Try again later');
    pendingChecks.set(peer, waiting + 1);
    const check = context
      .limited(CHECKS.keepMs, {}, (signal) => ofPeer(peer, () => handlers.mayDownload(request, { signal }), { signal }))
      .finally(() => pendingChecks.set(peer, (pendingChecks.get(peer) ?? 1) - 1));
    const forget = (): void => void checks.set(name, undefined);
    check.then((isAllowed) => isAllowed || forget(), forget);
    void checks.set(name, check);
    return check;
  };

  const answerSecret = async (request: SecretRequest, peer: PeerId, options: Abortable): Promise<Uint8Array> => {
    const { key } = request;
    const checking = checkTokens(request, peer);
    const checked = await context.limited(REPORT_CHECK_MS, options, async (signal) => ({
      isAllowed: await unlessAborted(checking, { signal }).catch((error: unknown) => {
        signal.throwIfAborted();
        logger.warn('denied access to a private image because the permission check with Glance failed', {
          image: key.ref,
          peer,
          error,
        });
      }),
    }));
    if (!checked) return STILL_CHECKING;
    const { isAllowed } = checked;
    if (!isAllowed || !context.isSeeder) return NOTHING;
    await handlers.onSecret?.(peer, asImage(key).ref, 'token');
    return await deriveImageSecret(signer, key);
  };

  const provesSignedContent = async ({ key, proof }: SignRequest, peer: PeerId): Promise<boolean> => {
    if (!proof) return false;
    // Also try the raw image, which may be the only form that the host has.
    for (const form of [key, possibleRawImageKey(key) ?? []].flat()) {
      const signed = local.byTopic.get(imageLocator(form))?.find(context.isTrusted);
      const ofContent = signed && (await secrets.ofContent(signed));
      if (ofContent && isImageProof(proof, ofContent, peer, network.peerId)) return true;
    }
    return false;
  };

  const answerSign = async (sign: SignRequest, peer: PeerId, { signal }: Abortable): Promise<Uint8Array> => {
    const hasSignedContent = (): Promise<boolean> => provesSignedContent(sign, peer);
    const answer = await handlers.onSignRequest(sign, { peer, signal, hasSignedContent });
    const isPrivate = local.byTopic.get(imageLocator(sign.key))?.some((record) => record.secret) === true;
    const mayRead = answer.state === 'signed' && context.isSeeder && isPrivate && (await hasSignedContent());
    if (mayRead) await handlers.onSecret?.(peer, asImage(sign.key).ref, 'upload');
    const secret = mayRead ? await deriveImageSecret(signer, sign.key) : undefined;
    const reason = answer.reason
      .replaceAll(/\p{Cc}/gu, ' ')
      .slice(0, MAX_REASON_LENGTH)
      .toWellFormed();
    return signAnswer.encode({ ...answer, reason, secret });
  };

  const stop = network.handle(
    CALL_NAME,
    { maxRequestBytes: MAX_SIGN_MESSAGE_BYTES },
    async ({ peer, bytes, signal }) => {
      if (!admits(peer)) throw new SwarmError('SWARM_REFUSED', 'too many requests. Try again later');
      const { sign, secret, upload, noSource } = seederRequest.decode(bytes);
      if (upload !== undefined) handlers.onUpload(upload);
      if (noSource && context.isTrusted(noSource) && !tombstones.covers(noSource)) handlers.onNoSource(noSource, peer);
      if (secret) return await answerSecret(secret, peer, { signal });
      return sign ? await answerSign(sign, peer, { signal }) : NOTHING;
    },
  );
  return () => {
    stop();
    checks.clear();
  };
}
