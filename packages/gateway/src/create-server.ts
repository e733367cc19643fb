import http, { type ServerResponse } from 'node:http';
import type { Duplex } from 'node:stream';
import { errorCode } from '@quarry/runtime';
import type { GatewayTuning } from './options.ts';

export function createServer(tuning: GatewayTuning, onRequest: http.RequestListener): http.Server {
  const server = http.createServer({
    maxHeaderSize: tuning.maxHeaderBytes,
    highWaterMark: tuning.socketBufferBytes,
    keepAliveTimeout: tuning.idleConnectionMs,
    // On a slow link a snapshot takes hours. Without its own limit, Node would not limit the headers either.
    requestTimeout: 0,
    headersTimeout: tuning.idleConnectionMs,
    connectionsCheckingInterval: tuning.idleConnectionMs,
    noDelay: true,
    // Detects clients that vanish without closing the connection.
    keepAlive: true,
    keepAliveInitialDelay: tuning.stallMs,
    // Glance decides whether a request needs a Host header.
    requireHostHeader: false,
  });
  const lastResponses = new WeakMap<Duplex, ServerResponse>();
  const serve: http.RequestListener = (request, response) => {
    lastResponses.set(request.socket, response);
    onRequest(request, response);
  };
  server.on('request', serve);
  // Glance answers `Expect: 100-continue`, not Node in its place.
  server.on('checkContinue', serve);
  server.on('checkExpectation', serve);
  server.on('clientError', (error, socket) => refuse(error, socket, lastResponses.get(socket)));
  return server;
}

const REFUSALS: Readonly<Record<string, string>> = {
  HPE_HEADER_OVERFLOW: '431 Request Header Fields Too Large',
  ERR_HTTP_REQUEST_TIMEOUT: '408 Request Timeout',
};

/**
 * Refuses requests that are not HTTP, too slow or too large. The error contains the received bytes, maybe with a token,
 * so nothing of it is logged.
 */
function refuse(error: Error, socket: Duplex, last: ServerResponse | undefined): void {
  // During a response, a second response would look like a part of its body.
  if (!socket.writable || last?.writableFinished === false) return void socket.destroy();
  const status = REFUSALS[errorCode(error) ?? ''] ?? '400 Bad Request';
  socket.end(`HTTP/1.1 ${status}\r\nContent-Type: text/plain\r\nContent-Length: 0\r\nConnection: close\r\n\r\n`);
}
