// Checks which snapshots borrow packs from a private base image, and counts how they are unshelved.
import { until } from '@quarry/rig';
import { isAvailable, itemOf } from './model.ts';
import type { HostIndex, StepOf } from './model.ts';
import type { World } from './world.ts';

/** The state of a borrowing snapshot's base image when the snapshot is unshelved. */
export type BaseState = 'private' | 'shared' | 'deleted' | 'unshared';

/**
 * Records whether a snapshot that its host has just cached is borrowing. Throws if it borrows although its owner cannot
 * download the base image.
 */
export async function checkBorrowing(
  world: World,
  { instance, awaitsSignature }: StepOf<'shelve'>,
  snapshot: { readonly id: string; readonly host: HostIndex },
): Promise<void> {
  const { hosts, seeder } = world.site;
  const { owner, image } = itemOf(world.model.instances, instance);
  const base = itemOf(world.model.images, image);
  if (base.owner === 'operator' || !seeder) return;
  const host = hosts[snapshot.host];
  await until(async () => (await host.isBorrowing(snapshot.id)) !== undefined);
  if (!(await host.isBorrowing(snapshot.id))) return;
  if (!isAvailable(base, owner))
    throw new Error(`the snapshot borrows from image ${image}, which ${owner} cannot read`);
  world.borrowers.set(snapshot.id, snapshot.host);
  if (awaitsSignature) await until(() => seeder.hasRawImage(snapshot.id));
}

/** Returns undefined unless the snapshot of a shelved instance is borrowing. */
export async function findBaseState(world: World, instance: number): Promise<BaseState | undefined> {
  const { owner, image, snapshot } = itemOf(world.model.instances, instance);
  const id = itemOf(world.imageIds, snapshot);
  const host = world.borrowers.get(id);
  // Ask again, because the seeder may have signed a manifest that borrows nothing.
  if (host === undefined || !(await world.site.hosts[host].isBorrowing(id))) return undefined;
  const base = itemOf(world.model.images, image);
  if (base.isDeleted) return 'deleted';
  if (base.owner === owner) return 'private';
  return base.member === owner ? 'shared' : 'unshared';
}
