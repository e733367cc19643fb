import { makeBytes } from './make-bytes.ts';
import type { ScenarioContext } from './scenario.ts';

// One image above and one below the gateway's `minImageBytes`. Smaller downloads are always forwarded to Glance.
export const large: Buffer = makeBytes('large', 1_200_000);
export const small: Buffer = makeBytes('small', 3_000);

/** Content-Type headers for request bodies. */
export const octets: Readonly<Record<string, string>> = { 'content-type': 'application/octet-stream' };
export const json: Readonly<Record<string, string>> = { 'content-type': 'application/json' };
export const patch: Readonly<Record<string, string>> = {
  'content-type': 'application/openstack-images-v2.1-json-patch',
};

/** Creates an image owned by alice, calls `use`, and deletes the image. Without `data`, the image stays queued. */
export async function withImage(
  context: ScenarioContext,
  data: Uint8Array | undefined,
  use: (file: string, image: string, id: string) => Promise<void>,
  visibility = 'private',
): Promise<void> {
  const alice = context.direct(context.alice);
  const image = { name: 'image', diskFormat: 'raw', more: { visibility, os_distro: 'debian' } } as const;
  const { id } = await alice.createImage(data === undefined ? image : { ...image, bytes: data });
  await use(`/v2/images/${id}/file`, `/v2/images/${id}`, id);
  await alice.delete(id).catch((error: unknown) => {
    if (!String(error).includes('404')) throw error; // some scenarios delete the image themselves
  });
}
