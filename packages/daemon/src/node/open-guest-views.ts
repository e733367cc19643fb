/** Opens the references with which hosts make the seeders keep the guest views in use. */
import type { ImageRecord, PeerId } from '@quarry/content';
import type { Lifecycle } from '@quarry/runtime';
import type { GuestViewCalls, GuestViewHandlers } from '../cluster/guest-view-calls.ts';
import { openKeptViews, type KeptViewsDeps } from '../images/kept-views.ts';
import { createSeederRefs } from '../images/seeder-refs.ts';
import type { SeederRefs } from '../images/seeder-refs.ts';
import type { Cluster } from './open-cluster.ts';
import type { Base, Disk } from './open-disk.ts';

export async function openGuestViews(
  deps: Base & Disk & Cluster & Pick<KeptViewsDeps, 'freeBytes' | 'restored'>,
  lifecycle: Lifecycle,
): Promise<{ readonly seederRefs: SeederRefs }> {
  const { self, swarm, clock, logger } = deps;
  let own: GuestViewHandlers | undefined;
  if (self.role === 'seeder') {
    own = { onKeepView: await openKeptViews(deps, lifecycle) };
    swarm.handle(own);
  }
  // A seeder that mounts an image asks itself, too.
  const seeders = (): PeerId[] =>
    [self, ...swarm.members()].flatMap(({ role, peer }) => (role === 'seeder' ? peer : []));
  const calls: GuestViewCalls = {
    keepView: (peer, request, options) =>
      own && peer === self.peer
        ? own.onKeepView(request, { peer, machine: peer })
        : swarm.keepView(peer, request, options),
  };
  const reportNoSource = (record: ImageRecord): void => swarm.reportNoSource(record);
  return { seederRefs: createSeederRefs({ ...calls, seeders, reportNoSource, clock, logger }, lifecycle) };
}
