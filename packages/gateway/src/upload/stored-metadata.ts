/**
 * Obtains an image's metadata after Glance has accepted its upload. A single request is not enough, because an
 * overloaded Glance resets requests, a database replica can lag, and the tokens of a long upload can have expired.
 */
import type { ImageRef } from '@quarry/content';
import { backoffMs, messageOf, type Abortable } from '@quarry/runtime';
import type { Exchange, HandlerDeps } from '../exchange.ts';
import { GatewayError } from '../gateway-error.ts';
import { isBusy, showImage, type GlanceMetadata } from '../glance/image-metadata.ts';
import type { RawHeaders } from '../headers.ts';

export interface StoredMetadata extends Disposable {
  /**
   * Resolves to the first metadata that reflects the uploaded data, whether the uploading client or the gateway fetched
   * it.
   * @throws GatewayError GATEWAY_UPLOAD_REJECTED on timeout; the signal's abort reason
   */
  readonly find: (options: Abortable) => Promise<GlanceMetadata>;
}

/** Initial delay between metadata requests. It doubles after each request. */
const FIRST_PAUSE_MS = 250;
const MAX_PAUSE_MS = 30_000;
/** How long to wait for Nova's own request, which can be queued at Glance or can have reached the standby. */
const NOVA_SHOW_MS = 10_000;

interface WatchedUpload {
  readonly ref: ImageRef;
  /** Whether Nova will fetch the metadata after the upload, in which case the gateway first waits for that request. */
  readonly isNovaSnapshot: boolean;
  /** Called when the client has fetched the new metadata. The response waits for the result, which must not reject. */
  readonly onShown: () => Promise<void>;
  /** Called if a client of this gateway deletes the image. */
  readonly onDeleted: () => void;
}

/** Starts watching for the uploaded image's metadata. Must be called before the upload response is sent. */
export function watchStoredMetadata(
  deps: HandlerDeps,
  exchange: Exchange,
  { ref, isNovaSnapshot, onShown, onDeleted }: WatchedUpload,
): StoredMetadata {
  const { clock, tuning, recentMetadata } = deps;
  let rawHeaders: RawHeaders = exchange.request.rawHeaders;
  let shown: GlanceMetadata | undefined;
  const showing = Promise.withResolvers<GlanceMetadata>();
  const lagging = Promise.withResolvers<void>();
  const watch = recentMetadata.watch(exchange, {
    onDeleted,
    async onMetadata(metadata, newerHeaders) {
      rawHeaders = newerHeaders;
      if (!metadata) return;
      if (predatesUpload(metadata)) return lagging.resolve();
      shown = metadata;
      showing.resolve(metadata);
      await onShown();
    },
  });

  const poll = async ({ signal }: Abortable): Promise<GlanceMetadata> => {
    if (isNovaSnapshot) await Promise.race([lagging.promise, clock.sleep(NOVA_SHOW_MS, { signal })]);
    const beganMs = clock.now();
    for (let polls = 0; ; polls += 1) {
      let why: string;
      // By default, allow the long timeout, because a mass shelve can overload Glance for a long time. Once Glance
      // responds normally, only database replication lag remains, so the shorter timeout applies.
      let limitMs = tuning.storedMetadataMs;
      try {
        const { status, metadata } = await showImage(deps, ref, rawHeaders, { signal });
        if (metadata && !predatesUpload(metadata)) return metadata;
        why = metadata ? `Glance reports it as ${metadata.status}, without a hash` : `Glance returned HTTP ${status}`;
        if (!isBusy(status)) limitMs = tuning.responseMs;
      } catch (error) {
        signal.throwIfAborted();
        why = messageOf(error);
      }
      if (clock.now() - beganMs >= limitMs) throw notShared(ref, why);
      await clock.sleep(backoffMs(polls, FIRST_PAUSE_MS, MAX_PAUSE_MS), { signal });
    }
  };

  return {
    async find({ signal }) {
      if (shown) return shown;
      const found = new AbortController();
      const polling = poll({ signal: AbortSignal.any([signal, found.signal]) });
      return await Promise.race([showing.promise, polling]).finally(() =>
        found.abort(new Error('the image metadata has been received')),
      );
    },
    [Symbol.dispose]: () => watch[Symbol.dispose](),
  };
}

/**
 * Whether the metadata predates the end of the upload. An active image with only a checksum is up to date, but uses a
 * hash that Quarry does not support.
 */
function predatesUpload({ status, hash, checksum }: GlanceMetadata): boolean {
  return status === 'queued' || status === 'saving' || (status === 'active' && !hash && checksum === undefined);
}

export function notShared(ref: ImageRef, why: string): GatewayError {
  return new GatewayError('GATEWAY_UPLOAD_REJECTED', `Quarry will not share image ${ref} with other hosts: ${why}`, {
    details: { ref },
  });
}
