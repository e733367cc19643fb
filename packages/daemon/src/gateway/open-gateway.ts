import { join, resolve } from 'node:path';
import type { Downloads } from '@quarry/download/records';
import { createGateway, openSpool, type GatewayObserver, type ImageService, type Spool } from '@quarry/gateway';
import { createRateLimit, unlessAborted } from '@quarry/runtime';
import type { AbortOptions, Clock, Lifecycle, Logger, RateLimit } from '@quarry/runtime';
import type { PassthroughSettings } from '../common/standby-protocol.ts';
import { PASSTHROUGH_TOPIC, type Warnings } from '../common/warnings.ts';
import type { Config } from '../config/config.ts';
import { novaSectionOf } from '../config/nova-section.ts';
import type { Metrics } from '../metrics/metrics.ts';
import { createGatewayObserver, laterObserver } from './gateway-observer.ts';
import type { ClusterLimit } from './grant-bytes.ts';
import { createNovaListener, findGatewaySocket } from './nova-listener.ts';
import { createPassthroughParts, type PassthroughParts } from './passthrough-parts.ts';
import { startStandbyClient } from './standby-client.ts';

/** The parts of the node that the gateway uses when the node is up. */
interface GatewayParts extends PassthroughParts {
  readonly metrics: Metrics;
  readonly downloads: Downloads;
  /** Returns this host's equal share of the limit on reads from Glance, in bytes per second. */
  readonly findShare: () => number;
  readonly clusterLimit: ClusterLimit;
}

/**
 * The gateway of a node that is starting. With a standby, it listens only after `begin`. Without one it listens
 * already: transfers wait for the node, and pass to Glance after `START_MS`.
 */
export interface StartingGateway {
  /** The node is up. From now on the gateway closes with the node, after downloads and uploads under way have ended. */
  begin(parts: GatewayParts, lifecycle: Lifecycle): Promise<void>;
  /** The node will not be up soon, so downloads are read from Glance at once. */
  stopWaiting(): void;
  /** Ends the gateway of a node that could not start. No effect after `begin`. */
  giveUp(): Promise<void>;
}

interface OpenGatewayDeps {
  readonly clock: Clock;
  readonly logger: Logger;
  readonly warnings: Warnings;
}

/** Limits of the temporary files of uploads. A larger backlog slows the uploads down. */
const SPOOL_LIMITS = { fileBytes: 16 * 2 ** 20, maxBytes: 50 * 2 ** 30, reserveBytes: 2 ** 30 };
/** Time after the start of the gateway for which downloads wait for the node. */
const START_MS = 10_000;

/**
 * Opens the gateway, if the configuration has one. Call this before anything that takes time: Nova gives up when
 * nothing listens for three seconds. Rejects with GatewayError.
 */
export async function openGateway(
  config: Config,
  { clock, logger, warnings }: OpenGatewayDeps,
  { hasStandby = false }: { readonly hasStandby?: boolean | undefined } = {},
): Promise<StartingGateway | undefined> {
  const { listen, glance, stallMs, drainMs } = config.gateway;
  const fd = findGatewaySocket();
  if (fd !== undefined && glance === '')
    warnings.set(
      PASSTHROUGH_TOPIC,
      'this node does not serve Nova, because gateway.glance is not set. Set it, and restart the node',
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
  /** Events wait for a node that starts in time. */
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
      ...laterParts(findParts),
      observer: laterObserver((notify) => (observer ? notify(observer) : void earlyEvents?.push(notify))),
      overflow: createLazySpool({ clock, logger }, config.node.dataDirectory, config.cache.minFree),
    },
    { glance: { url: glance, caFile: settings.caFile || undefined }, stallMs },
  );
  const listenForNova = createNovaListener(gateway, { listen, fd }, logger);
  const setShared = (isShared: boolean): void => gateway.setShared(isShared);
  const standby = hasStandby
    ? startStandbyClient({ clock, logger, warnings, listen: listenForNova, setShared }, settings)
    : undefined;
  if (!standby) await listenForNova();
  const close = async (graceMs: number): Promise<void> => {
    using _standby = standby;
    const closed = gateway.close({ graceMs, hasSuccessor: hasStandby || fd !== undefined });
    if (node) standby?.leave();
    await closed;
  };
  return {
    stopWaiting,
    async begin(parts, lifecycle) {
      node = parts;
      lifecycle.onClose('the gateway', () => close(drainMs));
      observer = createGatewayObserver({ ...parts, logger, warnings });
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

/** Keeps downloads to this host's saved share. When the node is up, they continue within the cluster's limit. */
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

/** Passes each call to the parts that `findParts` resolves to. */
function laterParts(findParts: (options: AbortOptions) => Promise<PassthroughParts>): PassthroughParts {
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
      noteDownload: (image) => void findParts({}).then(({ preparedDisks }) => preparedDisks?.noteDownload?.(image)),
      noteNoHash: (...args) => void findParts({}).then(({ preparedDisks }) => preparedDisks?.noteNoHash?.(...args)),
    },
  };
}

/** Opens the spool with its first use, and again after a failure: the gateway must listen whatever the disk does. */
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
