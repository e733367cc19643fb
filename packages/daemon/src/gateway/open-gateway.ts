import { join, resolve } from 'node:path';
import type { Downloads } from '@quarry/download/history';
import { createGateway, openSpool, type GatewayObserver, type ImageService, type Spool } from '@quarry/gateway';
import { createRateLimit, unlessAborted } from '@quarry/runtime';
import type { AbortOptions, Clock, Lifecycle, Logger, RateLimit } from '@quarry/runtime';
import type { PassthroughSettings } from '../common/standby-protocol.ts';
import { PASSTHROUGH_TOPIC, type Warnings } from '../common/warnings.ts';
import type { Config } from '../config/config.ts';
import { novaSectionOf } from '../config/nova-section.ts';
import type { Metrics } from '../metrics/metrics.ts';
import { createGatewayObserver, deferredObserver } from './gateway-observer.ts';
import type { ClusterLimit } from './grant-bytes.ts';
import { createNovaListener, findGatewaySocket } from './nova-listener.ts';
import { createPassthroughParts, type PassthroughParts } from './passthrough-parts.ts';
import { startStandbyClient } from './standby-client.ts';

/** The node components that the gateway uses once the node is up. */
interface GatewayParts extends PassthroughParts {
  readonly metrics: Metrics;
  readonly downloads: Downloads;
  /** Called when an upload ends. Must not throw. */
  readonly onUpload?: GatewayObserver['uploaded'] | undefined;
  /** Returns this host's equal share of the Glance read limit, in bytes per second. */
  readonly findShare: () => number;
  readonly clusterLimit: ClusterLimit;
}

/**
 * The gateway of a node that is still starting. With a standby, the gateway listens only after `begin`. Without a
 * standby it is already listening, and transfers wait for the node for up to `START_MS` before they are forwarded to
 * Glance.
 */
export interface StartingGateway {
  /**
   * Attaches the running node. From then on the gateway closes with the node, after in-flight transfers have finished.
   */
  begin(parts: GatewayParts, lifecycle: Lifecycle): Promise<void>;
  /** Signals that the node will not be up soon, so that downloads are forwarded to Glance immediately. */
  stopWaiting(): void;
  /** Closes the gateway of a node that failed to start. Has no effect after `begin`. */
  giveUp(): Promise<void>;
}

interface OpenGatewayDeps {
  readonly clock: Clock;
  readonly logger: Logger;
  readonly warnings: Warnings;
}

export interface OpenGatewayOptions {
  /** Whether `quarry standby` serves Nova while this daemon does not. */
  readonly hasStandby?: boolean | undefined;
  /** Called regularly for as long as Nova's requests delay the shutdown. */
  readonly onDraining?: ((requestCount: number) => void) | undefined;
}

/** Limits on the temporary files that buffer uploads. A larger backlog applies backpressure to the uploads. */
const SPOOL_LIMITS = { fileBytes: 16 * 2 ** 20, maxBytes: 50 * 2 ** 30, reserveBytes: 2 ** 30 };
/** How long downloads wait for the node, measured from when the gateway opens. */
const START_MS = 10_000;

/**
 * Opens the gateway, if one is configured. Call this before any slow startup work, because Nova gives up if nothing is
 * listening for three seconds. Rejects with a GatewayError.
 */
export async function openGateway(
  config: Config,
  { clock, logger, warnings }: OpenGatewayDeps,
  { hasStandby = false, onDraining }: OpenGatewayOptions = {},
): Promise<StartingGateway | undefined> {
  const { listen, glance, stallMs, drainMs } = config.gateway;
  const fd = findGatewaySocket();
  if (fd !== undefined && glance === '')
    warnings.set(
      PASSTHROUGH_TOPIC,
      'this node is not serving Nova, because gateway.glance is not set. Set it and restart the node',
    );
  if (glance === '' || (listen === '' && fd === undefined)) return undefined;

  const settings = passthroughSettingsOf(config);
  let node: GatewayParts | undefined;
  const passthrough = createPassthroughParts(
    clock,
    settings,
    limitUntilStart(clock, config, () => node),
  );
  let observer: GatewayObserver | undefined;
  /** Events are buffered, and replayed if the node starts in time. */
  let earlyEvents: ((observer: GatewayObserver) => void)[] | undefined = [];
  const waited = Promise.withResolvers<void>();
  const stopWaiting = (): void => {
    cancelWait();
    earlyEvents = undefined;
    waited.resolve();
  };
  const cancelWait = clock.after(START_MS, stopWaiting);
  const findParts = async (options: AbortOptions): Promise<PassthroughParts> => {
    if (!node) await unlessAborted(waited.promise, options);
    return node ?? passthrough;
  };
  const gateway = createGateway(
    {
      clock,
      logger,
      ...deferredParts(findParts),
      observer: deferredObserver((notify) => (observer ? notify(observer) : void earlyEvents?.push(notify))),
      overflow: createLazySpool({ clock, logger }, config.node.dataDirectory, config.cache.minFree),
    },
    { glance: { url: glance, caFile: settings.caFile || undefined }, stallMs },
  );
  const listenForNova = createNovaListener(gateway, { listen, fd }, logger);
  const setShared = (isShared: boolean): void => {
    gateway.setShared(isShared);
    if (isShared) node?.preparedDisks?.noteStandby?.();
  };
  const standby = hasStandby
    ? startStandbyClient({ clock, logger, warnings, listen: listenForNova, setShared }, settings)
    : undefined;
  if (!standby) await listenForNova();
  const close = async (graceMs: number): Promise<void> => {
    using _standby = standby;
    const closed = gateway.close({ graceMs, hasSuccessor: hasStandby || fd !== undefined, onWaiting: onDraining });
    if (node) standby?.leave();
    await closed;
  };
  return {
    stopWaiting,
    async begin(parts, lifecycle) {
      node = parts;
      lifecycle.onClose('the gateway', () => close(drainMs));
      const recorder = createGatewayObserver({ ...parts, logger, warnings, dataDirectory: config.node.dataDirectory });
      observer = {
        ...recorder,
        uploaded({ metadata, ...upload }) {
          recorder.uploaded(upload);
          parts.onUpload?.({ ...upload, metadata });
        },
      };
      for (const notify of earlyEvents ?? []) notify(observer);
      stopWaiting();
      await standby?.begin(parts.findShare, parts.clusterLimit);
    },
    async giveUp() {
      if (node) return;
      stopWaiting();
      await close(0);
    },
  };
}

function passthroughSettingsOf(config: Config): PassthroughSettings {
  const { listen, glance } = config.gateway;
  const { url: novaUrl, instancesPath } = novaSectionOf(config);
  const caFile = config.origin.caFile && resolve(config.origin.caFile);
  const controlSocket = resolve(config.control.socket);
  return { listen, glance, caFile, novaUrl, instancesPath: resolve(instancesPath), controlSocket };
}

/** Limits downloads to this host's saved share until the node is up, after which the cluster-wide limit applies. */
function limitUntilStart(
  clock: Clock,
  config: Config,
  findNode: () => PassthroughParts | undefined,
): ImageService['limit'] {
  let opening: Promise<RateLimit> | undefined;
  const openShare = async (): Promise<RateLimit> => {
    const { readSavedShare } = await import('../cluster/saved-share.ts');
    return createRateLimit(clock, await readSavedShare(config));
  };
  return async function* limit(bytes, options) {
    const blocks = bytes[Symbol.asyncIterator]();
    opening ??= openShare();
    try {
      for (;;) {
        const node = findNode();
        if (node) return yield* node.images.limit({ [Symbol.asyncIterator]: () => blocks }, options);
        const next = await blocks.next();
        if (next.done) return;
        await (await opening).take(next.value.length, options);
        yield next.value;
      }
    } finally {
      await blocks.return?.();
    }
  };
}

/** Delegates each call to the components that `findParts` resolves to. */
function deferredParts(findParts: (options: AbortOptions) => Promise<PassthroughParts>): PassthroughParts {
  return {
    images: {
      open: async (image, options) => (await findParts(options)).images.open(image, options),
      ingest: async (image, read, options) => (await findParts(options)).images.ingest(image, read, options),
      noteCaller: (image, caller) => void findParts({}).then(({ images }) => images.noteCaller?.(image, caller)),
      forget: async (image) => (await findParts({})).images.forget(image),
      async *limit(bytes, options) {
        yield* (await findParts(options)).images.limit(bytes, options);
      },
    },
    preparedDisks: {
      plan: async (image, options) => (await findParts(options)).preparedDisks?.plan(image, options),
      isPlaced: async (...args) => (await (await findParts({})).preparedDisks?.isPlaced?.(...args)) ?? false,
      noteDownload: (...args) => void findParts({}).then(({ preparedDisks }) => preparedDisks?.noteDownload?.(...args)),
      noteMetadataRequest: (...args) =>
        void findParts({}).then(({ preparedDisks }) => preparedDisks?.noteMetadataRequest?.(...args)),
      noteNoHash: (...args) => void findParts({}).then(({ preparedDisks }) => preparedDisks?.noteNoHash?.(...args)),
    },
  };
}

/**
 * Opens the spool on first use rather than at startup, because the gateway must listen even if the disk has failed. A
 * failed open is retried on the next use.
 */
function createLazySpool(deps: Omit<OpenGatewayDeps, 'warnings'>, dataDirectory: string, minFree: number): Spool {
  const directory = join(dataDirectory, 'spool');
  let opening: Promise<Spool> | undefined;
  return {
    async create() {
      opening ??= openSpool(deps, { directory, minFree, ...SPOOL_LIMITS });
      opening.catch(() => (opening = undefined));
      return await (await opening).create();
    },
  };
}
