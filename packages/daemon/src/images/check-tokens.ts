import { isGlanceId, isOfImage } from '@quarry/content';
import type { ImageHandlers } from '@quarry/download';
import { createThrottle, createUpstream, findAllowedImage, gatewayDefaults, mayDownload } from '@quarry/gateway';
import type { GlanceOrigin } from '@quarry/origin';
import type { Clock, Lifecycle } from '@quarry/runtime';
import type { Config } from '../config/config.ts';

interface TokenCheckDeps {
  readonly config: Config;
  readonly clock: Clock;
  readonly glance: Pick<GlanceOrigin, 'showMetadata'>;
}

/**
 * Lets a seeder check a caller's tokens with the same probe of the image's file that a gateway makes. The metadata
 * proves that the ID still refers to the requested content. The seeder fetches it with its own account if it can, so
 * that only the probe counts toward the caller's rate limit.
 */
export function createTokenCheck(
  { config, clock, glance }: TokenCheckDeps,
  lifecycle: Lifecycle,
): ImageHandlers['mayDownload'] {
  const { url, caFile } = config.origin;
  const upstream = createUpstream({ clock }, { url, caFile: caFile || undefined });
  lifecycle.onClose('the token check', () => upstream.close());
  const deps = { upstream, clock, throttle: createThrottle(clock, upstream), tuning: gatewayDefaults };
  return async ({ key, tokens: { authToken, serviceToken } }, options) => {
    if (!isGlanceId(key.ref)) return false;
    const rawHeaders = [
      ...(authToken === undefined ? [] : ['X-Auth-Token', authToken]),
      ...(serviceToken === undefined ? [] : ['X-Service-Token', serviceToken]),
    ];
    const shown = await glance.showMetadata(key.ref, options).catch(() => undefined); // the caller's token may work
    if (shown?.image)
      return isOfImage(key)(shown.image) && (await mayDownload(deps, shown.image, rawHeaders, options)).isAllowed;
    const { image } = await findAllowedImage(deps, { ref: key.ref, rawHeaders }, options);
    return image !== undefined && isOfImage(key)(image);
  };
}
