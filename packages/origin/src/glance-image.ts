import { parseGlanceMetadata, type GlanceMetadata, type ImageRef, type OriginImage } from '@quarry/content';
import { OriginError } from './options.ts';

/** @throws OriginError ORIGIN_BAD_RESPONSE if `json` is not valid metadata for the image `ref` */
export function metadataOf(json: unknown, ref: ImageRef): GlanceMetadata {
  const metadata = parseGlanceMetadata(json);
  if (!metadata) throw invalidMetadata('it has no valid image ID');
  if (metadata.ref !== ref) throw invalidMetadata(`requested image ${ref}, but received image ${metadata.ref}`);
  return metadata;
}

/**
 * Converts image metadata to an `OriginImage`.
 * @throws OriginError if the image data cannot be read in the image's current status
 */
export function imageOf(metadata: GlanceMetadata): OriginImage {
  const { ref, name, status, imageBytes, hash, format, tags, isOfUser, dedupScope: scope, problem } = metadata;
  const details = { ref, status };
  if (problem !== undefined && (status === 'active' || status === 'unknown'))
    throw new OriginError('ORIGIN_BAD_RESPONSE', `image ${ref} cannot be used: ${problem}`, { details });
  switch (status) {
    case 'active':
      if (imageBytes === undefined) throw invalidMetadata(`image ${ref} is active, but has no size`);
      return {
        ref,
        name,
        tags,
        isOfUser,
        owner: metadata.owner,
        baseImage: metadata.baseImage,
        imageBytes,
        hash,
        dedupScope: scope,
        format,
        version: versionOf(metadata, imageBytes),
      };
    case 'deactivated':
      throw new OriginError('ORIGIN_FORBIDDEN', `image ${ref} is deactivated. An administrator can reactivate it`, {
        details,
      });
    case 'deleted':
    case 'pending_delete':
      throw new OriginError('ORIGIN_GONE', `image ${ref} has been deleted (${status})`, { details });
    default:
      throw new OriginError('ORIGIN_NO_DATA', `image ${ref} has no data yet. Its status is ${status}`, { details });
  }
}

/** Extracts the MD5 checksum from a version string created by `imageOf`. */
export function checksumIn(version: string): string | undefined {
  return /;md5=([0-9a-f]{32})$/.exec(version)?.[1];
}

/**
 * Builds a version string from os_hash_algo, os_hash_value and size. The image ID does not identify the content,
 * because users can choose the ID of a new image.
 */
function versionOf({ hash, checksum, createdAt }: GlanceMetadata, imageBytes: number): string {
  const content = hash ? `${hash.algorithm}=${hash.value}` : `created=${createdAt.replaceAll(/\s/g, '')}`;
  return `${content};size=${imageBytes}${checksum === undefined ? '' : `;md5=${checksum}`}`;
}

export function invalidMetadata(why: string): OriginError {
  return new OriginError(
    'ORIGIN_BAD_RESPONSE',
    `the response is not valid Glance image metadata: ${why}. Check that the URL points to Glance`,
    {
      details: { why },
    },
  );
}
