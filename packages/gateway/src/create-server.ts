import http, { type ServerResponse } from 'node:http';
import type { Duplex } from 'node:stream';
import { errorCode } from '@quarry/runtime';
import type { GatewayTuning } from './options.ts';

export function createServer(tuning: GatewayTuning, onRequest: http.RequestListener): http.Server {
  const server = http.createServer({
    maxHeaderSize: tuning.maxHeaderBytes,
    highWaterMark: tuning.socketBufferBytes,
    keepAliveTimeout: tuning.idleConnectionMs,
    // Disable the request timeout, because a snapshot upload takes hours on a slow link. That also disables Node's
    // default header timeout, so set one explicitly.
    requestTimeout: 0,
    headersTimeout: tuning.idleConnectionMs,
    connectionsCheckingInterval: tuning.idleConnectionMs,
    noDelay: true,
    // TCP keepalive detects clients that disappear without closing the connection.
    keepAlive: true,
    keepAliveInitialDelay: tuning.stallMs,
    // Leave it to Glance to decide whether a request needs a Host header.
    requireHostHeader: false,
  });
  const lastResponses = new WeakMap<Duplex, ServerResponse>();
  const serve: http.RequestListener = (request, response) => {
    lastResponses.set(request.socket, response);
    onRequest(request, response);
  };
  server.on('request', serve);
  // Stop Node from responding to `Expect: 100-continue` automatically, so that the response comes from Glance.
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
 * Rejects a request that is malformed, too slow or too large. The error is never logged, because it contains the
 * received bytes, which can include a token.
 */
function refuse(error: Error, socket: Duplex, last: ServerResponse | undefined): void {
  // If a response is still in progress, the client would mistake an error response for part of its body.
  if (!socket.writable || last?.writableFinished === false) return void socket.destroy();
  const status = REFUSALS[errorCode(error) ?? ''] ?? '400 Bad Request';
  socket.end(`HTTP/1.1 ${status}\r\nContent-Type: text/plain\r\nContent-Length: 0\r\nConnection: close\r\n\r\n`);
}
