import process from 'node:process';
import type { Session } from '../../../cli/feature-cli.ts';
import { createLog } from '../../../cli/log.ts';
import { claimSocket, closeServer, listenOn } from '../../../control/control-server.ts';
import { findInheritedSocket, parseListenFds } from '../../../listen-fds.ts';
import { untilAborted } from '../../../waiting.ts';
import { readNovaConfig } from './nova-config.ts';
import { openPlacer } from './open-placer.ts';
import { createPlacerServer } from './serve-placer.ts';

/** `FileDescriptorName=` of the socket's systemd unit. */
const SOCKET_NAME = 'placer';
/** How long Nova may take to read the last stand-ins when the placer stops. */
const STOP_MS = 5000;
const POLL_MS = 100;

export interface PlacerOptions {
  /** Path of a socket, if systemd provides none. */
  readonly listen?: string;
  readonly novaConfig?: readonly string[];
  readonly novaSet?: readonly string[];
}

/** Serves the daemon of this host until the signal aborts. */
export async function runPlacer(
  { listen, novaConfig: files, novaSet: overrides }: PlacerOptions,
  { clock, signal, stopLater }: Session,
): Promise<void> {
  const logger = createLog({ level: 'info', format: 'auto' });
  const inherited = findInheritedSocket(parseListenFds(process.env, process.pid), SOCKET_NAME);
  if (!inherited && listen === undefined)
    throw new Error('there is no socket: start quarry-placer.socket, or name one with --listen');
  const nova = await readNovaConfig({ files, overrides });
  const placer = openPlacer(nova, { clock, logger });
  await placer.cleanUp().catch((error: unknown) => logger.error('cannot clean up', { ...nova, error }));

  stopLater(STOP_MS);
  const server = createPlacerServer(placer, logger);
  if (inherited) await new Promise<void>((resolve) => server.listen({ fd: inherited.fd }, resolve));
  else if (listen !== undefined) {
    await claimSocket(listen);
    await listenOn(server, listen);
  }
  logger.info('ready', { instancesPath: nova.instancesPath });
  await untilAborted(signal);
  await closeServer(server);
  for (let leftMs = STOP_MS; placer.standIns > 0 && leftMs > 0; leftMs -= POLL_MS) await clock.sleep(POLL_MS);
  await placer.cleanUp();
}
