import type { IncomingMessage, Server, ServerResponse } from 'node:http';
import type { Socket } from 'node:net';
import process from 'node:process';
import { errorCode, messageOf, type Logger } from '@quarry/runtime';
import { detachSocket } from '@quarry/runtime/linux';
import { tokensIn } from '../nova-api.ts';
import { CHANNEL_PROTOCOL, decodeDisk } from './disk-messages.ts';
import { badRequest, BUILT, CLONED, NEXT, PlacerError, SILENCE_MS } from './placer.ts';
import type { BaseFile, NewDisk, PlaceOptions, Placer } from './placer.ts';
import { countClusters } from './write-disk.ts';

/** An `import` would load Node's own undici. */
const http = process.getBuiltinModule('node:http');

/** The query of a request. */
type Fields = Readonly<Record<string, string>>;
type Call = (placer: Placer, fields: Fields, exchange: Exchange, options: PlaceOptions) => Promise<unknown>;

/** See `DiskRequest`. */
interface Exchange {
  readonly body: IncomingMessage;
  readonly takeChannel: (name: string) => number;
  readonly requestBatch: () => void;
}

/** Requests by path, such as `/add-base?image=…`. The answer is one line of JSON; `/place` sends other lines first. */
const calls: Readonly<Record<string, Call>> = {
  '/look-at-disks': (placer, { snapshot = '', instance }) => placer.lookAtDisks({ snapshot, instance }),
  '/set-aside': (placer, { instance = '', ...tokens }, _, options) => placer.setAside(instance, tokens, options),
  '/look-at-base': (placer, { image = '', request = '', instance, diskFormat }) =>
    placer.lookAtBase({ image, request, instance, diskFormat }),
  '/place': async (placer, fields, exchange, options) => {
    const download = { request: fields.request ?? '', tokens: tokensIn(fields) };
    return await placer.place({ ...baseFileOf(fields), ...download, disk: await diskOf(fields, exchange) }, options);
  },
  '/look-at-base-image': (placer, { image = '', diskFormat }, _, options) =>
    placer.lookAtBaseImage({ image, diskFormat }, options),
  '/add-base': (placer, fields, _, options) => placer.addBase(baseFileOf(fields), options),
  '/replace-link': (placer, fields) => placer.replaceLink({ ...baseFileOf(fields), lazyName: fields.lazyName ?? '' }),
  '/check-link': (placer, { image = '', lazyName = '', mayRemove }) =>
    placer.checkLink({ image, lazyName, mayRemove: mayRemove === 'true' }),
  '/abandon-link': (placer, { image = '', lazyName = '', isReplaceable }) =>
    placer.abandonLink({ image, lazyName, isReplaceable: isReplaceable === 'true' }),
  '/remove-dead-links': (placer) => placer.removeDeadLinks(),
  '/share-directory': (placer, { uid }) => placer.shareDirectory(Number(uid)),
  '/change-name': (placer, { action = '', name = '', newName }, { body: content }) =>
    placer.changeName({ action, name, newName, content }),
  '/find-instances': (placer, { image = '' }) => placer.findInstances(image),
  '/check-api': (placer, _fields, _exchange, options) => placer.checkApi(options),
  '/status': (placer) => placer.status(),
};

function baseFileOf({ image = '', name = '', isLazy, rawBytes }: Fields): BaseFile {
  return { image, name, isLazy: isLazy === 'true', rawBytes: Number(rawBytes) };
}

async function diskOf(fields: Fields, exchange: Exchange): Promise<NewDisk | undefined> {
  const { instance, baseImage, rawBytes, dataCount, zeroedCount, channel = '' } = fields;
  if (instance === undefined) return undefined;
  const content = await decodeDisk({
    ...exchange,
    clusterCount: countClusters(Number(rawBytes)),
    dataCount: Number(dataCount),
    zeroedCount: Number(zeroedCount),
    takeChannel: () => exchange.takeChannel(channel),
  });
  return { instance, baseImage, ...content };
}

/** Keeps each channel until a request takes it, or until the daemon closes it. */
function createChannels() {
  const sockets = new Map<string, Socket>();
  return {
    accept: ({ url = '' }: IncomingMessage, socket: Socket): void => {
      sockets.get(url)?.destroy();
      sockets.set(url, socket);
      socket.on('error', () => {}); // the request that needs this channel fails
      socket.on('close', () => sockets.get(url) === socket && sockets.delete(url));
      socket.on('end', () => socket.destroy()).resume();
      socket.write(`HTTP/1.1 101 Switching Protocols\r\nConnection: upgrade\r\nUpgrade: ${CHANNEL_PROTOCOL}\r\n\r\n`);
    },
    take: (name: string): number => {
      const socket = sockets.get(`/${name}`);
      if (!socket || socket.destroyed) throw badRequest('the request has no channel for the descriptors of its disk');
      return detachSocket(socket);
    },
  };
}

/** Answers the daemon. A request ends when its connection closes. */
export function createPlacerServer(placer: Placer, logger: Logger, heartbeatMs: number = SILENCE_MS / 6): Server {
  const channels = createChannels();
  const answer = async (request: IncomingMessage, response: ServerResponse): Promise<void> => {
    const left = new AbortController();
    response.on('close', () => left.abort(new PlacerError('PLACER_UNREACHABLE', 'the daemon closed the connection')));
    response.setTimeout(heartbeatMs, () => {
      if (!response.headersSent) response.writeProcessing();
      else if (!response.writableEnded) response.write(' '); // JSON may begin with spaces
    });
    const [path = '', query = ''] = (request.url ?? '').split('?');
    const sending = (line: string) => (): void => void response.write(`${line}\n`);
    const options = { signal: left.signal, onBuilt: sending(BUILT), onCloned: sending(CLONED) };
    const exchange = { body: request, takeChannel: channels.take, requestBatch: sending(NEXT) };
    try {
      const call = Object.hasOwn(calls, path) ? calls[path] : undefined;
      if (!call) throw badRequest(`there is no request ${path}`);
      const result = await call(placer, Object.fromEntries(new URLSearchParams(query)), exchange, options);
      response.end(`${JSON.stringify({ result })}\n`);
    } catch (error) {
      const code = codeOf(error);
      if ((code === 'PLACER_FAILED' || code === 'PLACER_DISK_FULL') && !left.signal.aborted)
        logger.error('a request failed', { path, error });
      response.end(`${JSON.stringify({ error: { code, message: messageOf(error) } })}\n`);
    }
  };
  // No timeout: the time to receive a disk depends on the network.
  const server = http.createServer({ requestTimeout: 0 }, (request, response) => void answer(request, response));
  return server.on('upgrade', channels.accept);
}

function codeOf(error: unknown): PlacerError['code'] {
  if (error instanceof PlacerError) return error.code;
  return errorCode(error) === 'ENOSPC' ? 'PLACER_DISK_FULL' : 'PLACER_FAILED';
}
