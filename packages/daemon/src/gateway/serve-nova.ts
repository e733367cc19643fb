/**
 * Serves images to the Nova of this host, with the API of Glance (`open-gateway.ts`, `gateway-images.ts`).
 *
 * The gateway is not a feature. It listens before the node exists. It uses the disks that a feature prepares, so it is
 * connected after all features have started, and stops before them.
 */
import { isOfImage } from '@quarry/content';
import type { PreparedDisks } from '@quarry/gateway';
import { createLifecycle } from '@quarry/runtime';
import type { Lifecycle } from '@quarry/runtime';
import { reportDeleted } from '../cluster/report-deleted.ts';
import { unlessCutOff } from '../cluster/unless-cut-off.ts';
import type { Core } from '../node/node.ts';
import { createGatewayImages } from './gateway-images.ts';
import type { StartingGateway } from './open-gateway.ts';

/** Returns a function that connects the gateway. Call it last: until then the gateway outlives a failed start. */
export function serveNova(
  core: Core & { readonly preparedDisks: PreparedDisks | undefined },
  gateway: StartingGateway | undefined,
  lifecycle: Lifecycle,
): () => Promise<void> {
  // Nova reads Glance with its caller's tokens. The token of this node could show images that the caller may not read.
  const deps = { ...core, ...unlessCutOff(core.swarm), origin: undefined, glance: undefined };
  const { config, swarm, images, labels, noteRequested } = deps;
  const connected = createLifecycle();
  lifecycle.onClose('the gateway', () => connected.close());
  return async () => {
    if (!gateway) return;
    const service = createGatewayImages(
      {
        ...deps,
        reportUpload(ref) {
          core.storeBudget.noteUpload();
          swarm.reportUpload(ref);
        },
        noteCaller: core.swarm.noteCaller,
        onRequested(image) {
          labels.note(image.ref, image);
          noteRequested(image.ref);
        },
        isLonely: () => deps.expectsPeers && deps.peers() === 0,
        hasSeeder: () => swarm.members().some(({ role }) => role === 'seeder'),
        async forget({ ref, imageBytes, hash }) {
          const key = { ref, imageBytes, hash };
          reportDeleted(deps, key);
          await images.forget(ref, 'deleted', isOfImage(key));
        },
      },
      config.gateway,
    );
    const findShare = (): number => swarm.originLimit() / (1 + swarm.members().length + swarm.absentMembers().length);
    await gateway.begin({ ...deps, images: service, findShare }, connected);
  };
}
