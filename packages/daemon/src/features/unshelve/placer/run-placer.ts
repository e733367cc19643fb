import type { IncomingMessage, Server, ServerResponse } from 'node:http';
import process from 'node:process';
import { isCodedError, messageOf, untilAborted } from '@quarry/runtime';
import type { Logger, Waiting } from '@quarry/runtime';
import type { Session } from '../../../cli/feature-cli.ts';
import { createLog } from '../../../cli/log.ts';
import { findInheritedSocket, parseListenFds } from '../../../common/systemd.ts';
import { claimSocket, closeServer, http, listenOn } from '../../../control/sockets.ts';
import { readNovaConfig } from './nova-config.ts';
import { openPlacer } from './open-placer.ts';
import { PlacerError } from './placer.ts';
import type { Placer } from './placer.ts';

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

/** The query of a request. */
type Fields = Readonly<Record<string, string>>;

/** Requests by path: `/look?snapshot=…&instance=…&base=…`. Data to write is in the body. */
const calls: Readonly<
  Record<string, (placer: Placer, fields: Fields, body: IncomingMessage, waiting: Waiting) => Promise<unknown>>
> = {
  '/look': (placer, { snapshot = '', instance = '', base = '' }) => placer.look({ snapshot, instance, base }),
  '/base': (placer, { image = '', format = '' }, body, waiting) => placer.addBase({ image, format }, body, waiting),
  '/disk': (placer, { snapshot = '', instance = '', startedMs }, body, waiting) =>
    placer.place({ snapshot, instance, startedMs: Number(startedMs) }, body, waiting),
  '/release': (placer, { snapshot = '' }) => placer.release({ snapshot }),
  '/status': (placer) => placer.status(),
};

/** Answers the daemon. */
export function createPlacerServer(placer: Placer, logger: Logger): Server {
  const answer = async (request: IncomingMessage, response: ServerResponse): Promise<void> => {
    const left = new AbortController();
    response.on('close', () => left.abort(new PlacerError('PLACER_UNREACHABLE', 'the daemon closed the connection')));
    const [path = '', query = ''] = (request.url ?? '').split('?');
    try {
      const call = Object.hasOwn(calls, path) ? calls[path] : undefined;
      if (!call) throw new PlacerError('PLACER_BAD_REQUEST', `there is no request ${path}`);
      const result = await call(placer, Object.fromEntries(new URLSearchParams(query)), request, {
        signal: left.signal,
      });
      send(response, 200, result ?? {});
    } catch (error) {
      const code = isCodedError(error) ? error.code : 'PLACER_FAILED';
      const message = messageOf(error);
      if (code === 'PLACER_FAILED') logger.error('a request failed', { path, error });
      send(response, 500, { code, message });
    }
  };
  // No timeout: the time to receive a disk depends on the network.
  return http.createServer({ requestTimeout: 0 }, (request, response) => void answer(request, response));
}

function send(response: ServerResponse, status: number, value: object): void {
  response.writeHead(status, { 'content-type': 'application/json' }).end(JSON.stringify(value));
}
