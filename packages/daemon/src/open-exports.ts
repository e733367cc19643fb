import type { ImageRef, Origin } from '@quarry/content';
import { createUpstream, findAllowedImage, gatewayDefaults } from '@quarry/gateway';
import type { GlanceImage, PreparedDisks } from '@quarry/gateway';
import type { Clock, Lifecycle, Logger, Random } from '@quarry/runtime';
import type { Config } from './config/config.ts';
import { serveExports } from './control/export-server.ts';
import { DaemonError } from './daemon-error.ts';
import { createExports } from './exports.ts';
import type { CallerHeaders } from './exports.ts';
import { groupIdOf } from './group-id.ts';
import { formatImageHash } from './image-hash-text.ts';
import { fetchToFile } from './images/fetch-to-file.ts';
import type { FetchToFileDeps } from './images/fetch-to-file.ts';
import type { ImageLabels } from './images/image-labels.ts';
import { lazyOrigin } from './images/pinned-origin.ts';
import type { Abortable } from './waiting.ts';

export interface ExportServerDeps {
  readonly fetching: Omit<FetchToFileDeps, 'origin'>;
  /** Glance as a caller's headers see it. */
  readonly glanceFor: (headers: CallerHeaders) => Origin;
  /** Called when an image is asked for. */
  readonly onAsked: (ref: ImageRef) => void;
  readonly labels: ImageLabels;
  readonly stayWithinBudget: () => Promise<void>;
  readonly preparedDisks: PreparedDisks | undefined;
  readonly clock: Clock;
  readonly random: Random;
  readonly logger: Logger;
}

/** Images as files for the Nova of this host, each allowed by Glance and fetched with the caller's own tokens. */
export async function openExports(config: Config, deps: ExportServerDeps, lifecycle: Lifecycle): Promise<void> {
  const { socket: socketPath, directory, group } = config.exports;
  const { glance: url, caFile, stallMs } = config.gateway;
  const groupId = group === '' ? undefined : await groupIdOf(group);
  const numbers = { ...gatewayDefaults, stallMs };
  const upstream = createUpstream(deps, { url, stallMs, ...(caFile === '' ? {} : { caFile }) });
  lifecycle.onClose('Glance, as exports ask it', () => upstream.close());

  const authorise = async (ref: ImageRef, headers: CallerHeaders, { signal }: Abortable): Promise<GlanceImage> => {
    const asking = { ref, rawHeaders: Object.entries(headers).flat() };
    const { image, status } = await findAllowedImage({ ...deps, upstream, numbers }, asking, { signal });
    if (!image) {
      const message =
        status === 200
          ? `Glance has no supported hash for image ${ref}, so the result could not be checked`
          : `Glance does not let this user read image ${ref} (HTTP ${status})`;
      throw new DaemonError('DAEMON_READ_REFUSED', message, { details: { image: ref, status } });
    }
    deps.labels.note(ref, image);
    return image;
  };

  const rebuild = async (
    image: GlanceImage,
    headers: CallerHeaders,
    destination: string,
    options: Parameters<typeof fetchToFile>[2],
  ): Promise<void> => {
    const { ref, hash } = image;
    deps.onAsked(ref);
    const { origin } = lazyOrigin(deps.glanceFor(headers), { ...image, name: ref, format: undefined });
    try {
      const request = { image: ref, destination, expectedHash: formatImageHash(hash) };
      await fetchToFile({ ...deps.fetching, origin, via: 'export' }, request, options);
    } finally {
      await deps.stayWithinBudget();
    }
  };

  const exports = await createExports({ ...deps, authorise, rebuild }, { directory, groupId });
  lifecycle.onClose('exports', () => exports.close());
  await serveExports(exports, { socketPath, groupId }, lifecycle);
}
