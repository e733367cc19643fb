import type { IncomingMessage, Server, ServerResponse } from 'node:http';
import type { Socket } from 'node:net';
import process from 'node:process';
import { errorCode, messageOf, type Logger } from '@quarry/runtime';
import { detachSocket } from '@quarry/runtime/linux';
import { tokensIn } from '../nova-api.ts';
import { CHANNEL_PROTOCOL, closeFile, decodeDisk } from './disk-messages.ts';
import { badRequest, BUILT, CLONED, DIFFERS, NEXT, refused, WriterError, SILENCE_MS } from './disk-writer.ts';
import type { BaseFile, PlaceOptions, DiskWriter } from './disk-writer.ts';
import { countClusters } from './write-disk.ts';

/** An `import` of node:http would also load the undici bundled with Node.js. */
const http = process.getBuiltinModule('node:http');

/** The query parameters of a request. */
type Fields = Readonly<Record<string, string>>;
type Call = (writer: DiskWriter, fields: Fields, exchange: Exchange, options: PlaceOptions) => Promise<unknown>;

/** A request's body, and the callbacks that `decodeDisk` uses to receive a disk's data. */
interface Exchange {
  readonly body: IncomingMessage;
  readonly takeChannel: (name: string) => number;
  readonly requestBatch: () => void;
  readonly reportDiffering: (clusters: Uint32Array) => void;
}

/**
 * Request handlers by path, such as `/add-base?image=…`. The response is one line of JSON. For `/place` and
 * `/place-disk`, progress lines come before it.
 */
const calls: Readonly<Record<string, Call>> = {
  '/look-at-disks': (writer, { snapshot = '', instance }) => writer.inspectDisks({ snapshot, instance }),
  '/set-aside': (writer, { instance = '', ...tokens }, _, options) => writer.setAside(instance, tokens, options),
  '/look-at-base': (writer, { image = '', request = '', instance, diskFormat }) =>
    writer.inspectBase({ image, request, instance, diskFormat }),
  '/place': async (writer, fields, _, options) => {
    const { instance, request = '', diskFormat } = fields;
    if (instance !== undefined)
      throw refused('the node sent a disk without digests. Restart the node, because it is older than the disk writer');
    return await writer.place({ ...baseFileOf(fields), request, diskFormat }, options);
  },
  '/place-disk': placeDisk,
  '/is-checking-signature': (writer, { image = '', request = '' }) => writer.isCheckingSignature({ image, request }),
  '/find-verdict': (writer, { image = '', request = '' }) => writer.findVerdict({ image, request }),
  '/count-rejection': (writer, { image = '', request = '' }) => writer.countRejection({ image, request }),
  '/look-at-base-image': (writer, { image = '', diskFormat }, _, options) =>
    writer.inspectBaseImage({ image, diskFormat }, options),
  '/add-base': (writer, fields, _, options) => writer.addBase(baseFileOf(fields), options),
  '/replace-link': (writer, fields) => writer.replaceLink({ ...baseFileOf(fields), lazyName: fields.lazyName ?? '' }),
  '/check-link': (writer, { image = '', lazyName = '', mayRemove }) =>
    writer.checkLink({ image, lazyName, mayRemove: mayRemove === 'true' }),
  '/abandon-link': (writer, { image = '', lazyName = '', isReplaceable }) =>
    writer.abandonLink({ image, lazyName, isReplaceable: isReplaceable === 'true' }),
  '/remove-dead-links': (writer) => writer.removeDeadLinks(),
  '/share-directory': (writer, { uid }) => writer.shareDirectory(Number(uid)),
  '/change-name': (writer, { action = '', name = '', newName }, { body: content }) =>
    writer.changeName({ action, name, newName, content }),
  '/find-instances': (writer, { image = '' }) => writer.findInstances(image),
  '/check-api': (writer, _fields, _exchange, options) => writer.checkApi(options),
  '/status': (writer) => writer.status(),
};

function baseFileOf({ image = '', name = '', isLazy, rawBytes }: Fields): BaseFile {
  return { image, name, isLazy: isLazy === 'true', rawBytes: Number(rawBytes) };
}

async function placeDisk(...[writer, fields, exchange, options]: Parameters<Call>): Promise<unknown> {
  const { request = '', instance = '', baseImage, rawBytes, dataCount, zeroedCount, channel = '' } = fields;
  await using opened = new AsyncDisposableStack();
  let channelFd: number | undefined;
  const content = await decodeDisk({
    ...exchange,
    clusterCount: countClusters(Number(rawBytes)),
    dataCount: Number(dataCount),
    zeroedCount: Number(zeroedCount),
    channel: () => (channelFd ??= opened.adopt(exchange.takeChannel(channel), closeFile)),
  });
  const disk = { instance, baseImage, ...content };
  return await writer.place({ ...baseFileOf(fields), request, tokens: tokensIn(fields), disk }, options);
}

/** Holds each channel until a request claims it or the daemon closes it. */
function createChannels() {
  const sockets = new Map<string, Socket>();
  return {
    accept: ({ url = '' }: IncomingMessage, socket: Socket): void => {
      sockets.get(url)?.destroy();
      sockets.set(url, socket);
      socket.on('error', () => {}); // the request that needs this channel will fail
      socket.on('close', () => sockets.get(url) === socket && sockets.delete(url));
      socket.on('end', () => socket.destroy()).resume();
      socket.write(`HTTP/1.1 101 Switching Protocols\r\nConnection: upgrade\r\nUpgrade: ${CHANNEL_PROTOCOL}\r\n\r\n`);
    },
    take: (name: string): number => {
      const socket = sockets.get(`/${name}`);
      if (!socket || socket.destroyed) throw badRequest("the request has no channel for its disk's file descriptors");
      return detachSocket(socket);
    },
  };
}

/** Creates the HTTP server that handles the daemon's requests. A request is canceled when its connection closes. */
export function createWriterServer(writer: DiskWriter, logger: Logger, heartbeatMs: number = SILENCE_MS / 6): Server {
  const channels = createChannels();
  const handle = async (request: IncomingMessage, response: ServerResponse): Promise<void> => {
    const left = new AbortController();
    response.on('close', () => left.abort(new WriterError('WRITER_UNREACHABLE', 'the daemon closed the connection')));
    response.setTimeout(heartbeatMs, () => {
      if (!response.headersSent) response.writeProcessing();
      else if (!response.writableEnded) response.write(' '); // heartbeat; JSON allows leading spaces
    });
    const [path = '', query = ''] = (request.url ?? '').split('?');
    const sending = (line: string) => (): void => void response.write(`${line}\n`);
    const options = { signal: left.signal, onBuilt: sending(BUILT), onCloned: sending(CLONED) };
    const reportDiffering = (clusters: Uint32Array): void =>
      void response.write(Array.from(clusters, (cluster) => `${DIFFERS} ${cluster}\n`).join(''));
    const exchange = { body: request, takeChannel: channels.take, requestBatch: sending(NEXT), reportDiffering };
    try {
      const call = Object.hasOwn(calls, path) ? calls[path] : undefined;
      if (!call) throw badRequest(`unknown request ${path}`);
      const result = await call(writer, Object.fromEntries(new URLSearchParams(query)), exchange, options);
      response.end(`${JSON.stringify({ result })}\n`);
    } catch (error) {
      const code = codeOf(error);
      if ((code === 'WRITER_FAILED' || code === 'WRITER_DISK_FULL') && !left.signal.aborted)
        logger.error('cannot complete a request from the daemon', { path, error });
      response.end(`${JSON.stringify({ error: { code, message: messageOf(error) } })}\n`);
    }
  };
  // No request timeout, because the time it takes to receive a disk depends on the network.
  const server = http.createServer({ requestTimeout: 0 }, (request, response) => void handle(request, response));
  return server.on('upgrade', channels.accept);
}

function codeOf(error: unknown): WriterError['code'] {
  if (error instanceof WriterError) return error.code;
  return errorCode(error) === 'ENOSPC' ? 'WRITER_DISK_FULL' : 'WRITER_FAILED';
}
