/** What an origin makes of Glance's record of an image. */
import { parseGlanceRecord, type GlanceRecord, type ImageRef, type OriginImage } from '@quarry/content';
import { OriginError } from './options.ts';

/** @throws OriginError ORIGIN_BAD_ANSWER if `json` is not the record of this image */
export function recordOf(json: unknown, ref: ImageRef): GlanceRecord {
  const record = parseGlanceRecord(json);
  if (!record) throw notARecord('the record has no id');
  if (record.ref !== ref) throw notARecord(`asked for ${ref}, it is that of ${record.ref}`);
  return record;
}

/**
 * Returns the image of a record.
 * @throws OriginError if its data cannot be read in this status
 */
export function imageOf(record: GlanceRecord): OriginImage {
  const { ref, name, status, imageBytes, hash, format, tags, isOfUser, domain: whose, problem } = record;
  const details = { ref, status };
  if (problem !== undefined && (status === 'active' || status === 'unknown'))
    throw new OriginError('ORIGIN_BAD_ANSWER', `image ${ref} cannot be used: ${problem}`, { details });
  switch (status) {
    case 'active':
      if (imageBytes === undefined) throw notARecord(`image ${ref} is active, but has no size`);
      return {
        ref,
        name,
        tags,
        isOfUser,
        owner: record.owner,
        baseImage: record.baseImage,
        imageBytes,
        hash,
        domain: whose,
        format,
        version: versionOf(record, imageBytes),
      };
    case 'deactivated':
      throw new OriginError('ORIGIN_FORBIDDEN', `image ${ref} is deactivated. An administrator can reactivate it`, {
        details,
      });
    case 'deleted':
    case 'pending_delete':
      throw new OriginError('ORIGIN_GONE', `image ${ref} is deleted (${status})`, { details });
    default:
      throw new OriginError('ORIGIN_NO_DATA', `image ${ref} has no data yet. Its status is ${status}`, { details });
  }
}

/** Returns the checksum in a version of `imageOf`. */
export function checksumIn(version: string): string | undefined {
  return /;md5=([0-9a-f]{32})$/.exec(version)?.[1];
}

/**
 * The version contains os_hash_algo, os_hash_value and size, and not the id, because users can choose the id of a new
 * image.
 */
function versionOf({ hash, checksum, createdAt }: GlanceRecord, imageBytes: number): string {
  const content = hash ? `${hash.algorithm}=${hash.value}` : `created=${createdAt.replaceAll(/\s/g, '')}`;
  return `${content};size=${imageBytes}${checksum === undefined ? '' : `;md5=${checksum}`}`;
}

export function notARecord(why: string): OriginError {
  return new OriginError(
    'ORIGIN_BAD_ANSWER',
    `the answer is not a Glance image record: ${why}. Check that the URL is the one of Glance`,
    {
      details: { why },
    },
  );
}
