/**
 * Looks up the base images of unshelved instances. Glance authorizes every lookup with a probe of the image's file, but
 * the metadata is cached, because a mass unshelve needs the same few images over and over.
 *
 * A probe authorizes only an ID, which can be reused once its image has been purged. The metadata of a private image is
 * therefore reused only for its owner, and for the project that looked it up.
 */
import { publicScope, type DedupScope, type ImageRef } from '@quarry/content';
import { createSingleFlight, setRecent, type Abortable } from '@quarry/runtime';
import { GatewayError } from './gateway-error.ts';
import { boundImage, findAllowedImage, showImage } from './glance/image-metadata.ts';
import type { GlanceMetadata, ImageDetails } from './glance/image-metadata.ts';
import type { GlanceDeps } from './glance/upstream.ts';
import type { RawHeaders } from './headers.ts';
import type { GlanceImage } from './ports.ts';

interface Lookup {
  readonly ref: ImageRef;
  /** The dedup scope of the snapshot that is being unshelved. */
  readonly scope: DedupScope;
  readonly rawHeaders: RawHeaders;
}

export interface BaseImages {
  /** Replaces an image's cached metadata with what Glance just returned to a client. Undefined removes it. */
  note(ref: ImageRef, metadata: GlanceMetadata | undefined): void;
  /**
   * Resolves to undefined unless Glance allows the caller to download the image.
   * @throws GatewayError the errors of `findAllowedImage`; GATEWAY_BAD_RESPONSE if the token has expired
   */
  findAllowed(lookup: Lookup, options: Abortable): Promise<GlanceImage | undefined>;
}

interface Entry {
  readonly metadata: GlanceMetadata;
  readonly scope: DedupScope;
  readonly atMs: number;
}

/** An image's size and hash never change, but its visibility and properties can. */
export const MAX_METADATA_AGE_MS = 300_000;
const MAX_IMAGES = 1024;

export function createBaseImages(deps: GlanceDeps): BaseImages {
  const { clock } = deps;
  const entries = new Map<ImageRef, Entry>();
  const flights = createSingleFlight<void>();

  const note = (ref: ImageRef, metadata: GlanceMetadata | undefined, scope = metadata?.dedupScope): void => {
    if (metadata && scope && boundImage(metadata))
      setRecent(entries, ref, { metadata, scope, atMs: clock.now() }, MAX_IMAGES);
    else entries.delete(ref);
  };
  const findCached = ({ ref, scope }: Lookup): ImageDetails | undefined => {
    const entry = entries.get(ref);
    if (!entry || clock.now() - entry.atMs > MAX_METADATA_AGE_MS) return undefined;
    const { metadata } = entry;
    return [publicScope, scope].includes(metadata.dedupScope) || entry.scope === scope
      ? { status: 200, metadata }
      : undefined;
  };
  const fetchDetails = async ({ ref, scope, rawHeaders }: Lookup, options: Abortable): Promise<ImageDetails> => {
    const details = await showImage(deps, ref, rawHeaders, options);
    if (details.metadata) note(ref, details.metadata, scope);
    return details;
  };
  /** Concurrent lookups share one request. Its refusal or failure applies only to the caller whose token it used. */
  const findDetails = async (lookup: Lookup, options: Abortable): Promise<ImageDetails> => {
    const cached = findCached(lookup);
    if (cached) return cached;
    let own: Promise<ImageDetails> | undefined;
    const lead = async (signal: AbortSignal): Promise<void> => {
      own = fetchDetails(lookup, { signal });
      await own.catch(() => {}); // the caller that started the request receives the error below
    };
    await flights.run(lookup.ref, lead, options);
    return await (own ?? findCached(lookup) ?? fetchDetails(lookup, options));
  };

  return {
    note,
    async findAllowed(lookup, options) {
      const show = (rawHeaders: RawHeaders) => findDetails({ ...lookup, rawHeaders }, options);
      const { image, status } = await findAllowedImage(deps, { ...lookup, show }, options);
      // A 401 must not be mistaken for a deleted image.
      if (status === 401) throw new GatewayError('GATEWAY_BAD_RESPONSE', 'Glance no longer accepts the token');
      return image;
    },
  };
}
