// A fake Nova API that serves `GET /servers/ID`. The real API requires a database, a message queue and cells.
import { once } from 'node:events';
import { createServer } from 'node:http';
import type { IncomingMessage } from 'node:http';
import type { AddressInfo } from 'node:net';
import type { Identity } from '@quarry/rig/openstack';

/** An instance in Nova's database. */
export interface Server {
  readonly id: string;
  readonly projectId: string;
  /** The instance's `image_ref`, which refers to the snapshot during an unshelve. */
  readonly image: string;
  /** `image_base_image_ref` from the system metadata, which the API does not expose. */
  readonly baseImage: string;
  readonly flavorMib: number;
  readonly vmState: 'building' | 'active' | 'shelved_offloaded' | 'error';
  readonly taskState: string | null;
}

export interface ServersApi {
  readonly url: string;
  readonly servers: Map<string, Server>;
  /** If set, each response is delayed until this function resolves. */
  onRequest: (() => Promise<void>) | undefined;
  stop(): Promise<void>;
}

/** The first microversion that embeds the flavor's values in a server instead of the flavor ID. */
const FLAVOR_MICROVERSION = 47;

export async function startServersApi(users: readonly Identity[]): Promise<ServersApi> {
  const servers = new Map<string, Server>();
  const handle = ({ url = '', headers }: IncomingMessage): readonly [number, object] => {
    if (/^\/v2[.]1\/?$/.test(url)) return [200, { version: { id: 'v2.1', min_version: '2.1', version: '2.93' } }];
    const user = users.find(({ token }) => token === headers['x-auth-token']);
    if (!user) return [401, { error: { code: 401, title: 'Unauthorized' } }];
    const server = servers.get(/^\/v2[.]1\/servers\/([^/]+)$/.exec(url)?.[1] ?? '');
    if (server?.projectId !== user.projectId) return [404, { itemNotFound: { code: 404 } }];
    const version = String(headers['openstack-api-version'] ?? headers['x-openstack-nova-api-version']);
    const hasFlavor = Number(/2[.](\d+)$/.exec(version)?.[1]) >= FLAVOR_MICROVERSION;
    const displayed = {
      id: server.id,
      tenant_id: server.projectId,
      image: { id: server.image },
      // Real flavors specify whole GiB, but disks of that size would make the test several times slower.
      flavor: hasFlavor ? { disk: server.flavorMib / 1024 } : { id: 'small' },
      'OS-EXT-STS:vm_state': server.vmState,
      'OS-EXT-STS:task_state': server.taskState,
    };
    return [200, { server: displayed }];
  };
  const listener = createServer((request, response) => {
    void Promise.resolve(api.onRequest?.()).then(() => {
      const [status, body] = handle(request);
      response.writeHead(status, { 'content-type': 'application/json' }).end(JSON.stringify(body));
    });
  });
  await once(listener.listen(0, '127.0.0.1'), 'listening');
  const api: ServersApi = {
    url: `http://127.0.0.1:${(listener.address() as AddressInfo).port}/v2.1`,
    servers,
    onRequest: undefined,
    async stop() {
      listener.closeAllConnections();
      await new Promise((resolve) => listener.close(resolve));
    },
  };
  return api;
}
