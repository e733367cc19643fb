import http from 'node:http';
import { connect, type Socket } from 'node:net';
import { systemClock, type Clock, type LogFields, type Logger } from '@quarry/runtime';
import { createDownloadTable, type DownloadTable } from '../../../download/src/history/index.ts';
import {
  createGateway,
  type ServedDownload,
  type Gateway,
  type GatewayObserver,
  type GatewayOptions,
  type PreparedDisks,
  type Spool,
} from '../../src/index.ts';
import { createMemoryImages, type MemoryImages } from './memory-images.ts';

export interface TestGateway {
  readonly gateway: Gateway;
  readonly url: string;
  readonly port: number;
  readonly images: MemoryImages;
  readonly downloads: DownloadTable;
  readonly served: ServedDownload[];
  readonly answered: { readonly route: string; readonly status: number }[];
  /** All log lines, as text. */
  readonly log: string[];
  close(): Promise<void>;
}

export async function startGateway(
  glanceUrl: string,
  {
    clock = systemClock,
    downloadClock = clock,
    preparedDisks,
    overflow,
    download,
    ...options
  }: {
    readonly download?: Parameters<typeof createMemoryImages>[1];
    readonly clock?: Clock;
    readonly downloadClock?: Clock;
    readonly preparedDisks?: PreparedDisks;
    readonly overflow?: Spool;
  } & Partial<GatewayOptions> = {},
): Promise<TestGateway> {
  const images = createMemoryImages(downloadClock, download);
  const downloads = createDownloadTable({ clock });
  const served: ServedDownload[] = [];
  const answered: { route: string; status: number }[] = [];
  const log: string[] = [];
  const observer: GatewayObserver = {
    answered: (route, status) => void answered.push({ route, status }),
    began: (image, bytes) => downloads.watch({ image, via: 'gateway' }, bytes),
    served: (entry) => void served.push(entry),
    uploaded: () => {},
  };
  const deps = {
    images,
    clock,
    logger: recordingLogger(log),
    observer,
    preparedDisks,
    overflow,
  };
  const gateway = createGateway(deps, { minImageBytes: 1, ...options, glance: { url: glanceUrl, ...options.glance } });
  const { port } = await gateway.listen({ host: '127.0.0.1', port: 0 });
  return {
    gateway,
    url: `http://127.0.0.1:${port}`,
    port,
    images,
    downloads,
    served,
    answered,
    log,
    close: () => gateway.close({ graceMs: 0 }),
  };
}

function recordingLogger(log: string[]): Logger {
  const write =
    (level: string) =>
    (message: string, fields?: LogFields): void =>
      void log.push(`${level} ${message} ${JSON.stringify(fields)}`);
  const logger: Logger = {
    debug: write('debug'),
    info: write('info'),
    warn: write('warn'),
    error: write('error'),
    child: () => logger,
  };
  return logger;
}

export interface Answer {
  readonly status: number;
  readonly statusMessage: string;
  readonly rawHeaders: readonly string[];
  readonly headers: http.IncomingHttpHeaders;
  readonly body: Buffer;
  /** Whether the body arrived complete, according to the framing in its headers. */
  readonly isWhole: boolean;
}

/** Sends one request on a new connection, as Nova's client does. */
export function query(
  url: string,
  path: string,
  {
    method = 'GET',
    headers = {},
    body,
  }: {
    readonly method?: string;
    readonly headers?: http.OutgoingHttpHeaders;
    readonly body?: Buffer | string;
  } = {},
): Promise<Answer> {
  return new Promise((resolve, reject) => {
    const request = http.request(`${url}${path}`, { method, headers, agent: false }, (answer) => {
      const blocks: Buffer[] = [];
      answer.on('data', (block: Buffer) => blocks.push(block));
      answer.on('error', () => {});
      answer.on('close', () =>
        resolve({
          status: answer.statusCode ?? 0,
          statusMessage: answer.statusMessage ?? '',
          rawHeaders: answer.rawHeaders,
          headers: answer.headers,
          body: Buffer.concat(blocks),
          isWhole: answer.complete,
        }),
      );
    });
    request.on('error', reject);
    request.end(body);
  });
}

/** Sends raw text and resolves to everything received until the server closes the connection. */
export function requestRaw(port: number, text: string): Promise<string> {
  return new Promise((resolve, reject) => {
    const socket: Socket = connect(port, '127.0.0.1', () => socket.write(text, 'latin1'));
    let all = '';
    socket.setEncoding('latin1');
    socket.on('data', (piece: string) => {
      all += piece;
    });
    socket.on('error', reject);
    socket.on('close', () => resolve(all));
  });
}
