import { createHash, randomUUID } from 'node:crypto';
import { once } from 'node:events';
import http, { type IncomingMessage, type ServerResponse } from 'node:http';
import type { AddressInfo } from 'node:net';

/** Image metadata as the fake Glance returns it, with Glance's field names. */
export interface UploadMetadata {
  id: string;
  status: string;
  visibility: string;
  owner: string | null;
  size: number | null;
  os_hash_algo: string | null;
  os_hash_value: string | null;
  base_image_ref?: string;
  instance_uuid?: string;
  disk_format?: string;
}

export interface PutScene {
  readonly request: IncomingMessage;
  readonly response: ServerResponse;
  readonly metadata: UploadMetadata;
  /**
   * Sends `100 Continue` if the client expects it, then reads at least `maxBytes` of the body, or all of it. Rejects if
   * the body is truncated.
   */
  read(maxBytes?: number): Promise<Buffer>;
  /** Reads and stores the entire body, then responds with 204, or calls `then` instead if it is given. */
  take(then?: () => void): Promise<void>;
  /** Responds without reading the body. */
  answer(status: number, headers?: Record<string, string>): void;
  /** Resets the connection. */
  reset(): void;
}

export type PutScript = (scene: PutScene) => void | Promise<void>;

/** A minimal fake Glance whose handling of uploads is scripted by the test. */
export interface UploadGlance {
  readonly url: string;
  readonly metadataById: Map<string, UploadMetadata>;
  readonly data: Map<string, Buffer>;
  /** The method, path and headers of each request, in order of arrival. */
  readonly requests: { readonly line: string; readonly headers: http.IncomingHttpHeaders }[];
  /** One script for each upcoming upload. The last script is reused for all later uploads. */
  puts: PutScript[];
  onShow: ((response: ServerResponse) => boolean) | undefined;
  deleteStatus: number;
  add(fields?: Partial<UploadMetadata>): UploadMetadata;
  start(): Promise<void>;
  stop(): Promise<void>;
}

export const takes: PutScript = (scene) => scene.take();

export async function startUploadGlance(): Promise<UploadGlance> {
  let port = 0;
  const metadataById = new Map<string, UploadMetadata>();
  const data = new Map<string, Buffer>();
  const requests: UploadGlance['requests'] = [];
  let server: http.Server;

  const onPut = async (request: IncomingMessage, response: ServerResponse, metadata: UploadMetadata): Promise<void> => {
    const scene: PutScene = {
      request,
      response,
      metadata,
      async read(maxBytes = Infinity) {
        if (request.headers.expect === '100-continue') response.writeContinue();
        metadata.status = 'saving';
        const blocks: Buffer[] = [];
        let bytes = 0;
        for await (const block of request.iterator({ destroyOnReturn: false }) as AsyncIterable<Buffer>) {
          blocks.push(block);
          bytes += block.length;
          if (bytes >= maxBytes) break;
        }
        return Buffer.concat(blocks);
      },
      async take(then = () => scene.answer(204)) {
        const body = await scene.read().catch((error: unknown) => {
          metadata.status = 'queued'; // as Glance does when a client disconnects
          throw error;
        });
        data.set(metadata.id, body);
        metadata.status = 'active';
        metadata.size = body.length;
        metadata.os_hash_algo = 'sha512';
        metadata.os_hash_value = createHash('sha512').update(body).digest('hex');
        then();
      },
      answer(status, headers = {}) {
        const body = status === 204 ? '' : `<html>${status}</html>`;
        response.writeHead(status, {
          ...(body && { 'Content-Type': 'text/html; charset=UTF-8', 'Content-Length': body.length }),
          'X-Openstack-Request-Id': 'req-glance',
          ...headers,
        });
        response.end(body);
      },
      reset() {
        metadata.status = 'queued';
        request.socket.resetAndDestroy();
      },
    };
    const script = (glance.puts.length > 1 ? glance.puts.shift() : glance.puts[0]) ?? takes;
    await script(scene);
  };

  const onRequest = (request: IncomingMessage, response: ServerResponse): void => {
    const { method = '', url = '' } = request;
    requests.push({ line: `${method} ${url}`, headers: request.headers });
    const metadata = metadataById.get(url.split('/')[3] ?? '');
    request.on('error', () => {});
    if (method === 'GET' && glance.onShow?.(response)) return;
    if (!metadata) return void response.writeHead(404, { 'Content-Type': 'text/html' }).end('<html>404</html>');
    if (method === 'GET') {
      return void response.writeHead(200, { 'Content-Type': 'application/json' }).end(JSON.stringify(metadata));
    }
    if (method === 'DELETE') {
      if (glance.deleteStatus === 204) metadataById.delete(metadata.id);
      return void response.writeHead(glance.deleteStatus, { 'Content-Type': 'text/html' }).end();
    }
    void onPut(request, response, metadata).catch(() => {});
  };

  const glance: UploadGlance = {
    get url() {
      return `http://127.0.0.1:${port}`;
    },
    metadataById,
    data,
    requests,
    puts: [],
    onShow: undefined,
    deleteStatus: 204,
    add(fields = {}) {
      const metadata: UploadMetadata = {
        id: randomUUID(),
        status: 'queued',
        visibility: 'private',
        owner: 'project-1',
        size: null,
        os_hash_algo: null,
        os_hash_value: null,
        ...fields,
      };
      metadataById.set(metadata.id, metadata);
      return metadata;
    },
    async start() {
      server = http.createServer({ requestTimeout: 0 });
      server.on('request', onRequest);
      server.on('checkContinue', onRequest);
      server.listen(port, '127.0.0.1');
      await once(server, 'listening');
      ({ port } = server.address() as AddressInfo);
    },
    async stop() {
      if (!server.listening) return;
      server.close();
      server.closeAllConnections();
      await once(server, 'close');
    },
  };
  await glance.start();
  return glance;
}
