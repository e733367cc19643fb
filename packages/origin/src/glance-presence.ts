/**
 * Glance answers 404 both for a deleted image and for one that the token may not see. A list that starts after the
 * image (`marker`) shows the difference, because Glance looks for the marker in its database (`image_get_all`):
 *
 *   the image         administrator   other user
 *   may not be seen   does not occur  403
 *   was deleted       200             400
 *   never existed     400             400
 *
 * An image that only the policy `get_image` hides is a valid marker too. Its 404 has another text.
 */
import { isGlanceId, publicScope } from '@quarry/content';
import type { ImageHash, ImageRef } from '@quarry/content';
import { recordOf } from './glance-image.ts';
import { httpStatus, type HttpResponse } from './http-client.ts';
import { failed, readJson } from './read-body.ts';

export type GlancePresence =
  /** An image without data has no hash. */
  | { readonly kind: 'present'; readonly hash: ImageHash | undefined }
  /**
   * `hidden`: the token may not see it. `deleted`: Glance remembers the deletion. `absent`: Glance has no such image,
   * which is also true of all images if its database was lost. `locked`: it is private and deactivated.
   */
  | { readonly kind: 'hidden' | 'deleted' | 'absent' | 'locked' };

const UNUSED_ID = '00000000-0000-0000-0000-000000000000';
/** The text of a 404 by the policy. If the database has no image, the text is "No image found with ID". */
const POLICY_TEXT = 'The resource could not be found';
const MAX_TEXT_LENGTH = 4096;

/** `get` requests a path below `/v2/images`. */
export async function findPresence(
  ref: ImageRef,
  get: (path: string, what: string) => Promise<HttpResponse>,
): Promise<GlancePresence> {
  if (!isGlanceId(ref)) throw new TypeError('only a UUID can be an image of Glance');
  const what = `image ${ref} of Glance`;
  const { ok, badRequest, forbidden, notFound } = httpStatus;
  const expected: readonly number[] = [ok, badRequest, forbidden];
  const listAfter = async (id: string): Promise<number> => {
    const response = await get(`?limit=1&marker=${id}`, what);
    if (!expected.includes(response.status)) throw await failed(response, what, { ref });
    await response.discard();
    return response.status;
  };

  const presenceIn = async (response: HttpResponse): Promise<GlancePresence> => {
    const { status, hash, dedupScope } = recordOf(await readJson(response, what, 'Glance'), ref);
    if (status === 'deactivated' && dedupScope !== publicScope) return { kind: 'locked' };
    return status === 'deleted' || status === 'pending_delete' ? { kind: 'deleted' } : { kind: 'present', hash };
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
  // A server that ignores the marker answers 200 for every id.
  if (status !== ok || (await listAfter(UNUSED_ID)) !== badRequest) return { kind: 'absent' };
  // An image that exists is a valid marker too, and the 404 may have come from a database that lagged.
  const again = await get(`/${ref}`, what);
  if (again.status === ok) return await presenceIn(again);
  if (again.status !== notFound) throw await failed(again, what, { ref });
  await again.discard();
  return { kind: 'deleted' };
}
