import { isGlanceId, isOfImage } from '@quarry/content';
import type { ImageHandlers } from '@quarry/download';
import { createUpstream, findAllowedImage, gatewayDefaults } from '@quarry/gateway';
import type { Clock, Lifecycle } from '@quarry/runtime';
import type { Config } from '../config/config.ts';

/**
 * Lets a seeder check a caller's tokens with the same two Glance requests that a gateway makes: one for the image
 * metadata, and one for a byte of its data.
 */
export function createTokenCheck(
  { config, clock }: { readonly config: Config; readonly clock: Clock },
  lifecycle: Lifecycle,
): ImageHandlers['mayDownload'] {
  const { url, caFile } = config.origin;
  const upstream = createUpstream({ clock }, { url, caFile: caFile || undefined });
  lifecycle.onClose('the token check', () => upstream.close());
  const deps = { upstream, clock, tuning: gatewayDefaults };
  return async ({ key, tokens: { authToken, serviceToken } }, options) => {
    if (!isGlanceId(key.ref)) return false;
    const rawHeaders = [
      ...(authToken === undefined ? [] : ['X-Auth-Token', authToken]),
      ...(serviceToken === undefined ? [] : ['X-Service-Token', serviceToken]),
    ];
    const { image } = await findAllowedImage(deps, { ref: key.ref, rawHeaders }, options);
    return image !== undefined && isOfImage(key)(image);
  };
}
