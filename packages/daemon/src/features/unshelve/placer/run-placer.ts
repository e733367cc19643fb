import type { IncomingMessage, Server, ServerResponse } from 'node:http';
import process from 'node:process';
import { parseGlanceHash } from '@quarry/content';
import { findInheritedSocket, messageOf, parseListenFds, untilAborted } from '@quarry/runtime';
import type { Logger } from '@quarry/runtime';
import type { Session } from '../../../cli/feature-cli.ts';
import { createLog } from '../../../cli/log.ts';
import { claimSocket, closeServer, http, listenOn } from '../../../control/sockets.ts';
import { PREPARE_MS } from '../run-preparation.ts';
import { readNovaConfig } from './nova-config.ts';
import { openPlacer } from './open-placer.ts';
import { BUILT, PlacerError } from './placer.ts';
import type { BasePlacer, Placement, PlaceOptions, Placer } from './placer.ts';

/** `FileDescriptorName=` of the socket's systemd unit. */
const SOCKET_NAME = 'placer';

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
  await placer.recover().catch((error: unknown) => logger.error('cannot clean up', { ...nova, error }));

  const server = createPlacerServer(placer, logger);
  if (inherited) await new Promise<void>((resolve) => server.listen({ fd: inherited.fd }, resolve));
  else if (listen !== undefined) {
    await claimSocket(listen);
    await listenOn(server, listen);
  }
  logger.info('ready', { instancesPath: nova.instancesPath });
  await untilAborted(signal);
  if (inherited) {
    // An interrupted request can fail Nova's action. New requests wait in the socket of systemd for the next placer.
    stopLater(PREPARE_MS);
    await new Promise((resolve) => server.close(resolve));
  } else await closeServer(server);
  await placer.close();
}

/** The query of a request. */
type Fields = Readonly<Record<string, string>>;

/** Requests by path, such as `/look?snapshot=…`. The answer is one line of JSON; `/place` sends `BUILT` before it. */
const calls: Readonly<
  Record<
    string,
    (placer: Placer & BasePlacer, fields: Fields, body: IncomingMessage, options: PlaceOptions) => Promise<unknown>
  >
> = {
  '/look': (placer, { snapshot = '', instance, original }) => placer.look({ snapshot, instance, original }),
  '/set-aside': (placer, { snapshot = '', instance = '', state = '' }) =>
    placer.setAside(snapshot, { instance, state }),
  '/place': (placer, fields, body, options) => placer.place(placementOf(fields), freeing(body), options),
  '/status': (placer) => placer.status(),
  '/look-at-base': (placer, { image = '', request = '', instance, diskFormat }) =>
    placer.lookAtBase({ image, request, instance, diskFormat }),
  '/place-base': (placer, { image = '', request = '', name = '', ...more }, _, options) => {
    const isLazy = more.isLazy === 'true';
    return placer.placeBase({ image, request, name, isLazy, rawBytes: Number(more.rawBytes) }, options);
  },
  '/replace-link': (placer, { image = '', lazyName = '', name = '', rawBytes }) =>
    placer.replaceLink({ image, lazyName, name, rawBytes: Number(rawBytes) }),
  '/find-instances': (placer, { image = '' }) => placer.findInstances(image),
  '/base-status': (placer) => placer.baseStatus(),
};

/** Frees each part when the next one is requested. The garbage collector would wait for dozens of megabytes. */
async function* freeing(body: AsyncIterable<Uint8Array>): AsyncGenerator<Uint8Array, void, undefined> {
  for await (const part of body) {
    yield part;
    if (part.buffer instanceof ArrayBuffer && part.buffer.byteLength === part.length) part.buffer.transfer(0);
  }
}

function placementOf({ snapshot = '', instance = '', original, algorithm, hash, ...more }: Fields): Placement {
  const [imageBytes, maxDiskBytes] = [Number(more.imageBytes), Number(more.maxDiskBytes)];
  const parsed = parseGlanceHash(algorithm, hash);
  if (!parsed || ![imageBytes, maxDiskBytes].every((bytes) => Number.isSafeInteger(bytes) && bytes > 0))
    throw new PlacerError('PLACER_BAD_REQUEST', 'the request has no valid hash or sizes');
  return { snapshot, instance, original, imageBytes, maxDiskBytes, hash: parsed };
}

/** Answers the daemon. A request ends when its connection closes. */
export function createPlacerServer(placer: Placer & BasePlacer, logger: Logger): Server {
  const answer = async (request: IncomingMessage, response: ServerResponse): Promise<void> => {
    const left = new AbortController();
    response.on('close', () => left.abort(new PlacerError('PLACER_UNREACHABLE', 'the daemon closed the connection')));
    const [path = '', query = ''] = (request.url ?? '').split('?');
    const options = { signal: left.signal, onBuilt: () => void response.write(`${BUILT}\n`) };
    try {
      const call = Object.hasOwn(calls, path) ? calls[path] : undefined;
      if (!call) throw new PlacerError('PLACER_BAD_REQUEST', `there is no request ${path}`);
      const result = await call(placer, Object.fromEntries(new URLSearchParams(query)), request, options);
      response.end(`${JSON.stringify({ result })}\n`);
    } catch (error) {
      const code = error instanceof PlacerError ? error.code : 'PLACER_FAILED';
      if (code === 'PLACER_FAILED' && !left.signal.aborted) logger.error('a request failed', { path, error });
      response.end(`${JSON.stringify({ error: { code, message: messageOf(error) } })}\n`);
    }
  };
  // No timeout: the time to receive a snapshot depends on the network.
  return http.createServer({ requestTimeout: 0 }, (request, response) => void answer(request, response));
}
