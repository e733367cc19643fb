import { join } from 'node:path';
import process from 'node:process';
import type { DownloadEnd } from '@quarry/content';
import type { Downloads } from '@quarry/download/records';
import { createGateway, openSpool } from '@quarry/gateway';
import type { Gateway, GatewayObserver, ImageService, PreparedDisks, Spool } from '@quarry/gateway';
import { createRateLimit, findInheritedSocket, parseListenFds, unlessAborted } from '@quarry/runtime';
import type { Clock, Lifecycle, Logger, AbortOptions, RateLimit } from '@quarry/runtime';
import type { Config } from '../config/config.ts';
import { novaSectionOf, writesNovaFiles } from '../config/nova-section.ts';
import { parseHostAndPort } from '../config/value-kind.ts';
import type { Metrics } from '../metrics/metrics.ts';

/** The parts of the node that the gateway uses when the node is up. */
interface GatewayParts {
  readonly images: ImageService;
  readonly metrics: Metrics;
  readonly downloads: Downloads;
  readonly preparedDisks?: PreparedDisks | undefined;
}

/**
 * A gateway that already answers. Until `begin` it passes requests on to Glance, and downloads wait for the node;
 * after `START_MS` they are read from Glance.
 */
export interface StartingGateway {
  /** The node is up. From now on the gateway closes with the node, after downloads and uploads under way have ended. */
  begin(parts: GatewayParts, lifecycle: Lifecycle): void;
  /** The node will not be up soon, so downloads are read from Glance at once. */
  stopWaiting(): void;
  /** Ends the gateway of a node that could not start. No effect after `begin`. */
  giveUp(): Promise<void>;
}

/** `FileDescriptorName=` of the socket's systemd unit. */
const SOCKET_NAME = 'gateway';
/** Maximum disk space for images that a busy host has not stored yet. */
const SPOOL_MAX_BYTES = 50 * 2 ** 30;
/** Disk space that these images leave free for the host. */
const SPOOL_RESERVE_BYTES = 2 ** 30;
/** Time after the start of the gateway for which downloads wait for the node. */
const START_MS = 10_000;

/**
 * Opens the gateway, if the configuration has one. Call this before anything that takes time: Nova gives up when
 * nothing listens for three seconds. Rejects with GatewayError.
 */
export async function openGateway(
  config: Config,
  base: { readonly clock: Clock; readonly logger: Logger },
): Promise<StartingGateway | undefined> {
  const { clock, logger } = base;
  const { listen, glance, stallMs, drainMs } = config.gateway;
  const { caFile } = config.origin;
  const { dataDirectory } = config.node;
  const hasBaseFiles = writesNovaFiles(novaSectionOf(config));
  const fd = findInheritedSocket(parseListenFds(process.env, process.pid), SOCKET_NAME)?.fd;
  if (fd !== undefined && glance === '')
    logger.error(
      'quarry-gateway.socket listens for Nova, but gateway.glance is not set. Set it, or disable the socket',
    );
  if (glance === '' || (listen === '' && fd === undefined)) return undefined;

  const node = Promise.withResolvers<GatewayParts>();
  node.promise.catch(() => {}); // startDaemon reports why Quarry did not start
  const late = Promise.withResolvers<never>();
  late.promise.catch(() => {}); // no request may wait
  let hasBegun = false;
  let isLate = false;
  const whenStarted = async (abortOptions: AbortOptions): Promise<GatewayParts> => {
    if (hasBegun) return await node.promise;
    if (isLate) return await late.promise;
    return await unlessAborted(Promise.race([node.promise, late.promise]), abortOptions);
  };
  // Some work goes on without the node. `startDaemon` reports why that did not start.
  const partsIfStarted = (abortOptions: AbortOptions) => whenStarted(abortOptions).catch(() => undefined);
  const stopWaiting = (): void => {
    isLate = !hasBegun;
    late.reject(new Error('Quarry has not started yet'));
  };
  let observer: GatewayObserver | undefined;
  const earlyEvents: ((observer: GatewayObserver) => void)[] = [];
  const cancelWait = clock.after(START_MS, stopWaiting);
  /** Events wait for a node that starts in time. */
  const observe = (notify: (observer: GatewayObserver) => void): void => {
    if (observer) notify(observer);
    else if (!isLate) earlyEvents.push(notify);
  };
  let ownLimit: Promise<RateLimit> | undefined;
  const openOwnLimit = async (): Promise<RateLimit> => {
    const { readSavedShare } = await import('../cluster/saved-share.ts');
    return createRateLimit(clock, await readSavedShare(config));
  };
  const spoolOptions = {
    directory: join(dataDirectory, 'spool'),
    maxBytes: SPOOL_MAX_BYTES,
    reserveBytes: SPOOL_RESERVE_BYTES,
  };
  // Opened with its first use, and again after a failure: the gateway must listen whatever the disk does.
  let spoolOpening: Promise<Spool> | undefined;
  const overflow: Spool = {
    async create() {
      spoolOpening ??= openSpool(base, spoolOptions);
      spoolOpening.catch(() => (spoolOpening = undefined));
      return await (await spoolOpening).create();
    },
  };
  const gateway = createGateway(
    {
      ...base,
      images: {
        open: async (image, options) => (await whenStarted(options)).images.open(image, options),
        ingest: async (image, bytes, options) => (await whenStarted(options)).images.ingest(image, bytes, options),
        noteCaller: (image, caller) =>
          void partsIfStarted({}).then((parts) => parts?.images.noteCaller?.(image, caller)),
        forget: async (image) => (await whenStarted({})).images.forget(image),
        async *limit(bytes, abortOptions) {
          const parts = await partsIfStarted(abortOptions);
          if (parts) return yield* parts.images.limit(bytes, abortOptions);
          // A node that does not start cannot ask the tracker for its share, and Nova cannot wait for it.
          const limit = await (ownLimit ??= openOwnLimit());
          for await (const block of bytes) {
            await limit.take(block.length, abortOptions);
            yield block;
          }
        },
      },
      observer: laterObserver(observe),
      overflow,
      preparedDisks: {
        async plan(image, options) {
          // A snapshot waits for the node, which has to look for a disk that an earlier unshelve has left.
          // With base files every image waits: the previous daemon may have replaced Nova's download.
          const mayWait = hasBegun || image.instance !== undefined || hasBaseFiles;
          const parts = mayWait ? await partsIfStarted(options) : undefined;
          return await parts?.preparedDisks?.plan(image, options);
        },
        noteDownload: (image) => void partsIfStarted({}).then((parts) => parts?.preparedDisks?.noteDownload?.(image)),
      },
    },
    { glance: { url: glance, ...(caFile !== '' && { caFile }) }, stallMs },
  );
  await listenForNova(gateway, { listen, glance, fd }, logger);
  return {
    stopWaiting,
    begin(parts, lifecycle) {
      cancelWait();
      hasBegun = true;
      isLate = false;
      lifecycle.onClose('the gateway', () => gateway.close({ graceMs: drainMs }));
      observer = createGatewayObserver({ ...parts, logger });
      for (const notify of earlyEvents.splice(0)) notify(observer);
      node.resolve(parts);
    },
    async giveUp() {
      if (hasBegun) return;
      cancelWait();
      node.reject(new Error('Quarry did not start'));
      await gateway.close({ graceMs: 0 });
    },
  };
}

/** Listens on the socket `fd` that systemd provides, and on the configured address if that is another one. */
async function listenForNova(
  gateway: Gateway,
  { listen, glance, fd }: { readonly listen: string; readonly glance: string; readonly fd: number | undefined },
  logger: Logger,
): Promise<void> {
  const configured = parseHostAndPort(listen) ?? { host: '', port: 0 };
  const at = await gateway.listen(fd === undefined ? configured : { fd });
  logger.info('the gateway listens', { ...at, glance, isInherited: fd !== undefined });
  if (fd !== undefined && listen !== '' && (at.host !== configured.host || at.port !== configured.port))
    await gateway.listen(configured).then(
      () => logger.info('the gateway listens', { ...configured, glance, isInherited: false }),
      (error: unknown) =>
        logger.warn('cannot listen on gateway.listen. The gateway listens only on the socket that systemd provides', {
          error,
        }),
    );
}

/** Maximum number of error codes in a label. Each is a time series. */
const MAX_REASONS = 40;

/** Records the metrics of the gateway, and logs each read with `"audit": true`, because Glance does not see it. */
function createGatewayObserver({
  metrics,
  logger,
  downloads,
}: {
  readonly metrics: Metrics;
  readonly logger: Logger;
  readonly downloads: Downloads;
}): GatewayObserver {
  const reasonOf = createBoundedLabel(MAX_REASONS);
  return {
    answered(route, status, durationMs) {
      metrics.count('quarry_gateway_requests_total', 1, { route, status: String(status) });
      metrics.observe('quarry_gateway_request_seconds', durationMs / 1000, { route });
    },
    began: (image, bytes) => downloads.watch({ image, via: 'gateway' }, bytes),
    served(entry) {
      const { served, reason, firstByteMs } = entry;
      logger.info('image served', { audit: true, ...entry });
      metrics.count('quarry_gateway_served_images_total', 1, { served });
      if (firstByteMs !== undefined)
        metrics.observe('quarry_gateway_first_byte_seconds', firstByteMs / 1000, { served });
      if (reason !== undefined) metrics.count('quarry_gateway_troubles_total', 1, { served, reason: reasonOf(reason) });
    },
    uploaded(entry) {
      logger.info('image uploaded', { audit: true, ...entry });
      metrics.count('quarry_gateway_uploads_total', 1, { seeded: entry.seeded, status: String(entry.status) });
      metrics.count('quarry_gateway_uploaded_bytes_total', entry.receivedBytes);
    },
  };
}

/** Matches error codes and the daemon's own labels. Other text comes from outside and must not become a label. */
const WORD = /^[A-Za-z][A-Za-z0-9_-]{0,47}$/;

/** Limits a label to its first `maxValues` values. Later values and free text become `other`. */
export function createBoundedLabel(maxValues: number): (value: string) => string {
  const seen = new Set<string>();
  return (value) => {
    if (seen.has(value)) return value;
    if (seen.size >= maxValues || !WORD.test(value)) return 'other';
    seen.add(value);
    return value;
  };
}

/** Passes each event to the observer of the node, which may not have started yet. */
function laterObserver(observe: (notify: (observer: GatewayObserver) => void) => void): GatewayObserver {
  return {
    answered: (...answer) => observe((observer) => observer.answered(...answer)),
    began(image, bytes) {
      let endRecord: ((end: DownloadEnd) => void) | undefined;
      const begin = (observer: GatewayObserver) => (endRecord ??= observer.began?.(image, bytes));
      observe(begin);
      // A node that starts late has missed the beginning, and still gets the end.
      return (end) => observe((observer) => begin(observer)?.(end));
    },
    served: (entry) => observe((observer) => observer.served(entry)),
    uploaded: (entry) => observe((observer) => observer.uploaded(entry)),
  };
}
