/**
 * Whether an image exists in Glance. Glance returns 404 both for a deleted image and for one that is not visible to the
 * token. Using the image as the `marker` of a list request tells the two apart, because Glance looks the marker up in
 * its database (`image_get_all`). That list request returns:
 *
 *   image           administrator    other user
 *   not visible     does not occur   403
 *   deleted         200              400
 *   never existed   400              400
 *
 * An image that is hidden only by the `get_image` policy is also a valid marker. It is recognized by the body of its
 * 404 (see `POLICY_TEXT`).
 */
import { isGlanceId, publicScope } from '@quarry/content';
import type { ImageHash, ImageRef } from '@quarry/content';
import { metadataOf } from './glance-image.ts';
import { failed, readJson, type HttpResponse } from './http-client.ts';
import { httpStatus } from './status-error.ts';

export type GlancePresence =
  /** `hash` is undefined if the image has no data. `isPublic` means that every user can download it. */
  | { readonly kind: 'present'; readonly hash: ImageHash | undefined; readonly isPublic: boolean }
  /**
   * - `hidden`: the image is not visible to the token.
   * - `deleted`: Glance has a record of the deletion.
   * - `absent`: Glance has no such image. If Glance's database was lost, every image is reported this way.
   * - `locked`: the image is private and deactivated.
   */
  | { readonly kind: 'hidden' | 'deleted' | 'absent' | 'locked' };

const UNUSED_ID = '00000000-0000-0000-0000-000000000000';
/**
 * The body text of a 404 caused by policy. If the image is not in the database, the text is "No image found with ID".
 */
const POLICY_TEXT = 'The resource could not be found';
const MAX_TEXT_LENGTH = 4096;

/** Determines whether an image exists in Glance. `get` requests a path relative to `/v2/images`. */
export async function findPresence(
  ref: ImageRef,
  get: (path: string, what: string) => Promise<HttpResponse>,
): Promise<GlancePresence> {
  if (!isGlanceId(ref)) throw new TypeError('a Glance image ID must be a UUID');
  const what = `Glance image ${ref}`;
  const { ok, badRequest, forbidden, notFound } = httpStatus;
  const expected: readonly number[] = [ok, badRequest, forbidden];
  const listAfter = async (id: string): Promise<number> => {
    const response = await get(`?limit=1&marker=${id}`, what);
    if (!expected.includes(response.status)) throw await failed(response, what, { ref });
    await response.discard();
    return response.status;
  };

  const presenceIn = async (response: HttpResponse): Promise<GlancePresence> => {
    const { status, hash, dedupScope } = metadataOf(await readJson(response, what, 'Glance'), ref);
    if (status === 'deactivated' && dedupScope !== publicScope) return { kind: 'locked' };
    if (status === 'deleted' || status === 'pending_delete') return { kind: 'deleted' };
    return { kind: 'present', hash, isPublic: status === 'active' && dedupScope === publicScope };
  };

  const details = await get(`/${ref}`, what);
  if (details.status === ok) return await presenceIn(details);
  if (details.status !== notFound) throw await failed(details, what, { ref });
  let text = '';
  for await (const part of details.read()) {
    text += Buffer.from(part).toString('latin1');
    if (text.length > MAX_TEXT_LENGTH) break;
  }
  const status = await listAfter(ref);
  if (status === forbidden || (status === ok && text.includes(POLICY_TEXT))) return { kind: 'hidden' };
  // Also try an unused ID, because a server that ignores the marker returns 200 for every ID.
  if (status !== ok || (await listAfter(UNUSED_ID)) !== badRequest) return { kind: 'absent' };
  // Glance accepts both deleted and existing images as the list `marker`, and the first 404 could have come from a
  // lagging database, so request the image again before reporting it as deleted.
  const again = await get(`/${ref}`, what);
  if (again.status === ok) return await presenceIn(again);
  if (again.status !== notFound) throw await failed(again, what, { ref });
  await again.discard();
  return { kind: 'deleted' };
}
