import process from 'node:process';
import { createNovaApi, createWriterServer, openDiskWriter, readNovaConfig, refused } from '@quarry/nova/writer';
import type { WriterDeps } from '@quarry/nova/writer';
import { findInheritedSocket, parseListenFds, untilAborted } from '@quarry/runtime';
import type { Session } from '../../cli/feature-cli.ts';
import { createLog } from '../../cli/log.ts';
import { novaSectionOf } from '../../config/nova-section.ts';
import { removeStaleSocket, listenForGroup } from '../../control/sockets.ts';

/** The `FileDescriptorName=` in the systemd socket unit. */
const SOCKET_NAME = 'writer';

export interface WriterOptions {
  /** The socket path to use if systemd does not provide a socket. */
  readonly listen?: string;
  readonly novaConfig?: readonly string[];
  readonly novaSet?: readonly string[];
}

/**
 * Creates a Nova API client that rereads the settings on every call, because `quarry join` may have changed them. The
 * settings come from the disk writer's own configuration, which the daemon cannot modify.
 */
function novaApiOf(readConfig: Session['config']): WriterDeps['api'] {
  const connect = (): WriterDeps['api'] => {
    const config = readConfig();
    const { url } = novaSectionOf(config);
    if (url === '') throw refused('nova.url is not set for the disk writer');
    return createNovaApi({ url, caFile: config.origin.caFile });
  };
  return {
    check: async (options) => await connect().check(options),
    show: async (instance, caller, options) => await connect().show(instance, caller, options),
  };
}

/** Runs the disk writer for this host's daemon until the signal aborts. */
export async function runWriter(
  { listen, novaConfig: files, novaSet: overrides }: WriterOptions,
  { clock, config, signal, extendShutdownTimeout }: Session,
): Promise<void> {
  const logger = createLog({ level: 'info', format: 'auto' });
  const inherited = findInheritedSocket(parseListenFds(process.env, process.pid), SOCKET_NAME);
  if (!inherited && listen === undefined)
    throw new Error('no socket to listen on: start quarry-writer.socket, or specify a path with --listen');
  const nova = await readNovaConfig({ files, overrides });
  const writer = openDiskWriter(nova, { clock, logger, api: novaApiOf(config) });
  await writer.recover().catch((error: unknown) => logger.error('startup cleanup failed', { ...nova, error }));

  const server = createWriterServer(writer, logger);
  if (inherited) await new Promise<void>((resolve) => server.listen({ fd: inherited.fd }, resolve));
  else if (listen !== undefined) {
    await removeStaleSocket(listen);
    await listenForGroup(server, listen);
  }
  logger.info('ready', { instancesPath: nova.instancesPath });
  await untilAborted(signal);
  // Let active requests finish, because interrupting one can fail a Nova operation. With a systemd socket, new requests
  // wait for the next disk writer process.
  extendShutdownTimeout(Infinity);
  await new Promise((resolve) => server.close(resolve));
  await writer.close();
}
