import { once } from 'node:events';
import { createServer, request as sendRequest, type IncomingMessage, type ServerResponse } from 'node:http';
import type { AddressInfo } from 'node:net';
import { systemClock as clock } from '@quarry/runtime';
import { sendBody } from '../../packages/gateway/src/glance/send-body.ts';

/** A proxy in front of Glance that measures, throttles and interrupts image downloads. */
export interface Meter {
  readonly url: string;
  /** Total bytes of image data forwarded so far. */
  sentBytes: number;
  /** Each new download consumes the first entry and is interrupted after that many bytes. */
  breaksAfterBytes: number[];
  /** Rate limit per download. */
  bytesPerSecond: number;
  close(): void;
}

export async function startMeter(glanceUrl: string): Promise<Meter> {
  const server = createServer({ keepAliveTimeout: 0 }, (request, response) => {
    const { method, headers, url = '' } = request;
    const upstream = sendRequest(glanceUrl + url, { method, headers, agent: false }, (upstreamResponse) => {
      const status = upstreamResponse.statusCode ?? 502;
      response.writeHead(status, upstreamResponse.rawHeaders);
      const isDownload = method === 'GET' && url.endsWith('/file') && status < 300;
      if (isDownload) relay(meter, upstreamResponse, response).catch(() => response.destroy());
      else upstreamResponse.pipe(response);
    });
    upstream.on('error', () => response.destroy());
    response.on('close', () => upstream.destroy());
    // Node merges HTTP chunks, whose boundaries matter to the RBD store.
    sendBody(request, upstream, undefined).catch(() => upstream.destroy());
  });
  await once(server.listen(0, '127.0.0.1'), 'listening');
  const meter: Meter = {
    url: `http://127.0.0.1:${(server.address() as AddressInfo).port}`,
    sentBytes: 0,
    breaksAfterBytes: [],
    bytesPerSecond: Infinity,
    close: () => server.close().closeAllConnections(),
  };
  return meter;
}

async function relay(meter: Meter, upstreamResponse: IncomingMessage, response: ServerResponse): Promise<void> {
  const startMs = clock.now();
  const maxBytes = meter.breaksAfterBytes.shift() ?? Infinity;
  let sentBytes = 0;
  for await (const block of upstreamResponse as AsyncIterable<Buffer>) {
    sentBytes += block.length;
    meter.sentBytes += block.length;
    await new Promise((resolve) => response.write(block, resolve));
    if (sentBytes >= maxBytes) return void response.destroy();
    const earlyMs = startMs + (1000 * sentBytes) / meter.bytesPerSecond - clock.now();
    if (earlyMs > 0) await clock.sleep(earlyMs);
  }
  response.end();
}
