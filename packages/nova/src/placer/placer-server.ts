import type { IncomingMessage, Server, ServerResponse } from 'node:http';
import process from 'node:process';
import { messageOf, type Logger } from '@quarry/runtime';
import { tokensIn } from '../nova-api.ts';
import { badRequest, BUILT, PlacerError, SILENCE_MS } from './placer.ts';
import type { BaseFile, NewDisk, PlaceOptions, Placer } from './placer.ts';

/** An `import` would load Node's own undici. */
const http = process.getBuiltinModule('node:http');

/** The query of a request. */
type Fields = Readonly<Record<string, string>>;
type Call = (placer: Placer, fields: Fields, body: IncomingMessage, options: PlaceOptions) => Promise<unknown>;

/** Requests by path, such as `/add-base?image=…`. The answer is one line of JSON; `/place` sends `BUILT` before it. */
const calls: Readonly<Record<string, Call>> = {
  '/look-at-disks': (placer, { snapshot = '', instance }) => placer.lookAtDisks({ snapshot, instance }),
  '/set-aside': (placer, { instance = '', ...tokens }, _, options) => placer.setAside(instance, tokens, options),
  '/look-at-base': (placer, { image = '', request = '', instance, diskFormat }) =>
    placer.lookAtBase({ image, request, instance, diskFormat }),
  '/place': (placer, fields, body, options) => {
    const download = { request: fields.request ?? '', tokens: tokensIn(fields) };
    return placer.place({ ...baseFileOf(fields), ...download, disk: diskOf(fields, body) }, options);
  },
  '/look-at-original': (placer, { image = '', diskFormat }, _, options) =>
    placer.lookAtOriginal({ image, diskFormat }, options),
  '/add-base': (placer, fields, _, options) => placer.addBase(baseFileOf(fields), options),
  '/replace-link': (placer, fields) => placer.replaceLink({ ...baseFileOf(fields), lazyName: fields.lazyName ?? '' }),
  '/check-link': (placer, { image = '', lazyName = '', mayRemove }) =>
    placer.checkLink({ image, lazyName, mayRemove: mayRemove === 'true' }),
  '/abandon-link': (placer, { image = '', lazyName = '', isReplaceable }) =>
    placer.abandonLink({ image, lazyName, isReplaceable: isReplaceable === 'true' }),
  '/remove-dead-links': (placer) => placer.removeDeadLinks(),
  '/share-directory': (placer, { uid }) => placer.shareDirectory(Number(uid)),
  '/change-name': (placer, { action = '', name = '', newName }, content) =>
    placer.changeName({ action, name, newName, content }),
  '/find-instances': (placer, { image = '' }) => placer.findInstances(image),
  '/check-api': (placer, _fields, _body, options) => placer.checkApi(options),
  '/status': (placer) => placer.status(),
};

function baseFileOf({ image = '', name = '', isLazy, rawBytes }: Fields): BaseFile {
  return { image, name, isLazy: isLazy === 'true', rawBytes: Number(rawBytes) };
}

function diskOf({ instance, original, dataCount, zeroedCount }: Fields, body: IncomingMessage): NewDisk | undefined {
  if (instance === undefined) return undefined;
  return { instance, original, dataCount: Number(dataCount), zeroedCount: Number(zeroedCount), bytes: freeing(body) };
}

/** Frees each part when the next one is requested. The garbage collector would wait for dozens of megabytes. */
async function* freeing(body: AsyncIterable<Uint8Array>): AsyncGenerator<Uint8Array, void, undefined> {
  for await (const part of body) {
    yield part;
    if (part.buffer instanceof ArrayBuffer && part.buffer.byteLength === part.length) part.buffer.transfer(0);
  }
}

/** Answers the daemon. A request ends when its connection closes. */
export function createPlacerServer(placer: Placer, logger: Logger, heartbeatMs: number = SILENCE_MS / 6): Server {
  const answer = async (request: IncomingMessage, response: ServerResponse): Promise<void> => {
    const left = new AbortController();
    response.on('close', () => left.abort(new PlacerError('PLACER_UNREACHABLE', 'the daemon closed the connection')));
    response.setTimeout(heartbeatMs, () => {
      if (!response.headersSent) response.writeProcessing();
      else if (!response.writableEnded) response.write(' '); // JSON may begin with spaces
    });
    const [path = '', query = ''] = (request.url ?? '').split('?');
    const options = { signal: left.signal, onBuilt: () => void response.write(`${BUILT}\n`) };
    try {
      const call = Object.hasOwn(calls, path) ? calls[path] : undefined;
      if (!call) throw badRequest(`there is no request ${path}`);
      const result = await call(placer, Object.fromEntries(new URLSearchParams(query)), request, options);
      response.end(`${JSON.stringify({ result })}\n`);
    } catch (error) {
      const code = error instanceof PlacerError ? error.code : 'PLACER_FAILED';
      if (code === 'PLACER_FAILED' && !left.signal.aborted) logger.error('a request failed', { path, error });
      response.end(`${JSON.stringify({ error: { code, message: messageOf(error) } })}\n`);
    }
  };
  // No timeout: the time to receive a disk depends on the network.
  return http.createServer({ requestTimeout: 0 }, (request, response) => void answer(request, response));
}
