import process from 'node:process';
import { createNovaApi, createPlacerServer, openPlacer, readNovaConfig, refused } from '@quarry/nova/placer';
import type { PlacerDeps } from '@quarry/nova/placer';
import { findInheritedSocket, parseListenFds, untilAborted } from '@quarry/runtime';
import type { Session } from '../../cli/feature-cli.ts';
import { createLog } from '../../cli/log.ts';
import { novaSectionOf } from '../../config/nova-section.ts';
import { coreSettings } from '../../config/settings.ts';
import { removeStaleSocket, listenForGroup } from '../../control/sockets.ts';

/** `FileDescriptorName=` of the socket's systemd unit. */
const SOCKET_NAME = 'placer';

export interface PlacerOptions {
  /** Path of a socket, if systemd provides none. */
  readonly listen?: string;
  readonly novaConfig?: readonly string[];
  readonly novaSet?: readonly string[];
}

/** Each call reads the placer's own settings, which `quarry join` may have changed. The daemon cannot write them. */
function novaApiOf(readConfig: Session['config']): PlacerDeps['api'] {
  const connect = (): PlacerDeps['api'] => {
    const config = readConfig();
    const { url } = novaSectionOf(config);
    if (url === '') throw refused('the placer has no nova.url');
    return createNovaApi({ url, caFile: config.origin.caFile });
  };
  return {
    check: async (options) => await connect().check(options),
    show: async (instance, caller, options) => await connect().show(instance, caller, options),
  };
}

/** Serves the daemon of this host until the signal aborts. */
export async function runPlacer(
  { listen, novaConfig: files, novaSet: overrides }: PlacerOptions,
  { clock, config, signal, stopLater }: Session,
): Promise<void> {
  const logger = createLog({ level: 'info', format: 'auto' });
  const inherited = findInheritedSocket(parseListenFds(process.env, process.pid), SOCKET_NAME);
  if (!inherited && listen === undefined)
    throw new Error('there is no socket: start quarry-placer.socket, or name one with --listen');
  const nova = await readNovaConfig({ files, overrides });
  const placer = openPlacer(nova, { clock, logger, api: novaApiOf(config) });
  await placer.recover().catch((error: unknown) => logger.error('cannot clean up', { ...nova, error }));

  const server = createPlacerServer(placer, logger);
  if (inherited) await new Promise<void>((resolve) => server.listen({ fd: inherited.fd }, resolve));
  else if (listen !== undefined) {
    await removeStaleSocket(listen);
    await listenForGroup(server, listen);
  }
  logger.info('ready', { instancesPath: nova.instancesPath });
  await untilAborted(signal);
  // An interrupted request can fail Nova's action. In a socket of systemd, new requests wait for the next placer.
  stopLater(coreSettings['gateway.drainMs'].default);
  await new Promise((resolve) => server.close(resolve));
  await placer.close();
}
