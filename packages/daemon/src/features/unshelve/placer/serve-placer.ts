import type { IncomingMessage, Server, ServerResponse } from 'node:http';
import { isCodedError } from '@quarry/runtime';
import type { Logger, Waiting } from '@quarry/runtime';
import { http } from '../../../control/node-http.ts';
import { messageOf } from '../../../daemon-error.ts';
import { PlacerError } from './placer-error.ts';
import type { Placer } from './placer.ts';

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
  // A disk comes as fast as the network, so a request may take any time.
  return http.createServer({ requestTimeout: 0 }, (request, response) => void answer(request, response));
}

function send(response: ServerResponse, status: number, value: object): void {
  response.writeHead(status, { 'content-type': 'application/json' }).end(JSON.stringify(value));
}
