import { once } from 'node:events';
import { createServer, type IncomingHttpHeaders } from 'node:http';
import type { AddressInfo } from 'node:net';

/** Overrides that a test can change while the fake Nova API is running. */
export interface NovaApiChanges {
  /** HTTP status of responses to instance queries. */
  status?: number | undefined;
  /** Computes the HTTP status per request, overriding `status`. The response is delayed until the result is ready. */
  findStatus?: ((headers: IncomingHttpHeaders, instance: string) => number | Promise<number>) | undefined;
  /** Additional fields to include in each instance. */
  server?: object | undefined;
  /** Computes fields of one instance per request, overriding `server`. */
  findFields?: ((headers: IncomingHttpHeaders, instance: string) => object) | undefined;
  /** The instances that are being shelved, each with the ID of the image that it was created from. */
  shelving?: ReadonlyMap<string, string> | undefined;
}

const UNSHELVING = { 'OS-EXT-STS:vm_state': 'shelved_offloaded', 'OS-EXT-STS:task_state': 'spawning' };
const SHELVING = { 'OS-EXT-STS:vm_state': 'active', 'OS-EXT-STS:task_state': 'shelving_image_uploading' };

/**
 * Starts a fake Nova API that responds to `GET /servers/{id}` as if the instance were being unshelved. The real API
 * would require a database, a message queue and cells.
 */
export async function startNovaApi(
  imageOf: (instance: string) => string | undefined,
  changes: NovaApiChanges = {},
): Promise<{ readonly url: string; stop(): Promise<void> }> {
  const server = createServer((request, response) => {
    if (request.url === '/v2.1/') return void response.end(JSON.stringify({ version: { id: 'v2.1' } }));
    const instance = /^\/v2[.]1\/servers\/([^/]+)$/.exec(request.url ?? '')?.[1] ?? '';
    const createdFrom = changes.shelving?.get(instance);
    const id = createdFrom ?? imageOf(instance);
    const states = createdFrom === undefined ? UNSHELVING : SHELVING;
    const fields = { ...changes.server, ...changes.findFields?.(request.headers, instance) };
    const shown = { id: instance, image: { id }, flavor: { disk: 0 }, ...states, ...fields };
    void Promise.resolve(changes.findStatus?.(request.headers, instance) ?? changes.status ?? 200).then((status) => {
      response.writeHead(id === undefined || request.headers['x-auth-token'] === undefined ? 404 : status);
      response.end(JSON.stringify({ server: shown }));
    });
  });
  server.listen(0, '127.0.0.1');
  await once(server, 'listening');
  return {
    url: `http://127.0.0.1:${(server.address() as AddressInfo).port}/v2.1`,
    async stop() {
      server.closeAllConnections();
      await new Promise((resolve) => server.close(resolve));
    },
  };
}
