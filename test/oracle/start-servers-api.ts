// Makes the fake Nova API show the instances of a sequence, each only to its own project.
import type { IncomingHttpHeaders } from 'node:http';
import { startNovaApi } from '@quarry/rig';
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
  const findStatus = async (headers: IncomingHttpHeaders, instance: string): Promise<number> => {
    await api.onRequest?.();
    const user = users.find(({ token }) => token === headers['x-auth-token']);
    if (!user) return 401;
    return servers.get(instance)?.projectId === user.projectId ? 200 : 404;
  };
  const findFields = (headers: IncomingHttpHeaders, instance: string): object => {
    const server = servers.get(instance);
    if (!server) return {};
    const version = String(headers['openstack-api-version'] ?? headers['x-openstack-nova-api-version']);
    const hasFlavor = Number(/2[.](\d+)$/.exec(version)?.[1]) >= FLAVOR_MICROVERSION;
    return {
      tenant_id: server.projectId,
      // Real flavors specify whole GiB, but disks of that size would make the test several times slower.
      flavor: hasFlavor ? { disk: server.flavorMib / 1024 } : { id: 'small' },
      'OS-EXT-STS:vm_state': server.vmState,
      'OS-EXT-STS:task_state': server.taskState,
    };
  };
  const started = await startNovaApi((instance) => servers.get(instance)?.image, { findStatus, findFields });
  const api: ServersApi = { ...started, servers, onRequest: undefined };
  return api;
}
