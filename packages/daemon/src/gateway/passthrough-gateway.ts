/** The standby's gateway. To save memory, the standby loads this module only when it has to take over from the node. */
import { createGateway, type Gateway, type GatewayObserver, type ImageService } from '@quarry/gateway';
import type { Clock, Logger } from '@quarry/runtime';
import { callLibc } from '@quarry/runtime/linux';
import type { PassthroughSettings } from '../common/standby-protocol.ts';
import { createNovaListener, findGatewaySocket } from './nova-listener.ts';
import { createPassthroughParts } from './passthrough-parts.ts';

export interface PassthroughGateway extends Omit<Gateway, 'listen'> {
  /** Makes the gateway start listening for Nova's requests. See `createNovaListener`. */
  readonly listen: () => Promise<void>;
}

/** From fcntl(2). */
const F_DUPFD_CLOEXEC = 1030;

/** @throws GatewayError GATEWAY_BAD_ADDRESS if the CA certificates for Glance cannot be read */
export function createPassthroughGateway(
  { clock, logger }: { readonly clock: Clock; readonly logger: Logger },
  settings: PassthroughSettings,
  limit: ImageService['limit'],
): PassthroughGateway {
  const observer: GatewayObserver = {
    answered() {},
    served: ({ image, requestId, sentBytes }) => logger.info('forwarded a download', { image, requestId, sentBytes }),
    uploaded: ({ image, status, receivedBytes }) =>
      logger.info('forwarded an upload', { image, status, receivedBytes }),
  };
  const gateway = createGateway(
    { clock, logger, observer, ...createPassthroughParts(clock, settings, limit) },
    { glance: { url: settings.glance, caFile: settings.caFile || undefined }, minImageBytes: Infinity },
  );
  const socket = findGatewaySocket();
  // Duplicate the descriptor, because the gateway closes it and the next gateway needs the socket again.
  const fd = socket === undefined ? undefined : callLibc('int fcntl(int, int, int)', socket, F_DUPFD_CLOEXEC, 0);
  return { ...gateway, listen: createNovaListener(gateway, { listen: settings.listen, fd }, logger) };
}
