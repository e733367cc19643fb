/**
 * Serves images to this host's Nova through the Glance API (see `open-gateway.ts` and `gateway-images.ts`).
 *
 * The gateway is not implemented as a `Feature`, because it listens before the node has started. It depends on the
 * disks that the `nova` feature prepares, so it is connected after all features have started, and stops before them.
 */
import { isOfImage } from '@quarry/content';
import type { FinishedUpload, PreparedDisks } from '@quarry/gateway';
import { createNovaApi } from '@quarry/nova/host';
import { createLifecycle } from '@quarry/runtime';
import type { Lifecycle } from '@quarry/runtime';
import { reportDeleted } from '../cluster/report-deleted.ts';
import { unlessPartitioned } from '../cluster/unless-partitioned.ts';
import { isSameDisk } from '../common/is-same-disk.ts';
import { novaSectionOf } from '../config/nova-section.ts';
import type { Core } from '../node/node.ts';
import { createGatewayImages } from './gateway-images.ts';
import type { StartingGateway } from './open-gateway.ts';

/**
 * Returns a function that connects the gateway to the node. Call that function as the last step of startup, because
 * once the gateway is connected, a startup failure closes it too.
 */
export function serveNova(
  { base, disk, cluster, images }: Core,
  {
    gateway,
    preparedDisks,
    onUpload,
  }: {
    readonly gateway: StartingGateway | undefined;
    readonly preparedDisks: PreparedDisks | undefined;
    readonly onUpload: (upload: FinishedUpload) => void;
  },
  lifecycle: Lifecycle,
): () => Promise<void> {
  const { metrics, downloads } = cluster;
  const { swarm, reads } = unlessPartitioned(cluster.downloadSwarm);
  const { url: novaUrl } = novaSectionOf(base.config);
  const connected = createLifecycle();
  lifecycle.onClose('the gateway', () => connected.close());
  return async () => {
    if (!gateway) return;
    // The gateway reads Glance with the tokens of Nova's caller, and is deliberately not given this node's own origin,
    // which could expose images that the caller is not allowed to read.
    const service = createGatewayImages(
      {
        ...images.downloadDeps,
        swarm,
        reads,
        downloads,
        nova: novaUrl === '' ? undefined : createNovaApi({ url: novaUrl, caFile: base.config.origin.caFile }),
        findNovaHost: async (options) => (await disk.writer.status(options)).host,
        readReplicaCapacity: async () => (await images.pins.readCapacity()).capacityWithBasesBytes,
        signer: disk.signer,
        growHeap: cluster.growHeap,
        stayWithinBudget: images.stayWithinBudget,
        isPinned: (ref) => images.pins.imagesOf('operator', 'prefetch').has(ref),
        reachableBytes: () => images.cacheBudget.reachableBytes(),
        isSharedDisk: () => isSameDisk(novaSectionOf(base.config).instancesPath, base.config.node.dataDirectory),
        reportUpload(ref) {
          images.cacheBudget.noteUpload();
          swarm.reportUpload(ref);
        },
        reportUnsignedBase: swarm.reportUnsignedBase,
        noteCaller: cluster.swarm.noteCaller,
        onRequested(image) {
          images.labels.note(image.ref, image);
          images.noteRequested(image.ref);
        },
        isIsolated: () => images.expectsPeers && images.peers() === 0,
        hasSeeder: () => swarm.members().some(({ role }) => role === 'seeder'),
        async forget({ ref, imageBytes, hash }) {
          const key = { ref, imageBytes, hash };
          reportDeleted({ swarm, logger: base.logger }, key);
          await images.imageLifecycle.forget(ref, 'deleted', isOfImage(key));
        },
      },
      base.config.gateway,
    );
    const findShare = (): number => swarm.originLimit() / (1 + swarm.members().length + swarm.absentMembers().length);
    await gateway.begin(
      { metrics, downloads, preparedDisks, onUpload, images: service, findShare, clusterLimit: swarm },
      connected,
    );
  };
}
