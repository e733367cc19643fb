// Runs each step by emulating what users, the Nova API and the compute manager do around the libvirt driver.
import { randomUUID } from 'node:crypto';
import { existsSync } from 'node:fs';
import { rm } from 'node:fs/promises';
import { join } from 'node:path';
import { checkBorrowing, findBaseState, type BaseState } from './borrowing.ts';
import {
  checkQcow2,
  copyDisk,
  damageFile,
  diskFormatOf,
  encodeImage,
  kindOf,
  pathInBase,
  writeAsGuest,
} from './disk-files.ts';
import { applyStep, isAvailable, itemOf } from './model.ts';
import type { Claims, Fault, HostIndex, Model, Outage, Step, StepOf } from './model.ts';
import { operate, throttle } from './operate.ts';
import { runInOutage } from './run-in-outage.ts';
import { runWithFault } from './run-with-fault.ts';
import type { Outcome } from './run-with-fault.ts';
import type { NovaCall } from './start-nova-compute.ts';
import { compareWithStock, unshelveWithStockNova } from './stock-unshelve.ts';
import type { World } from './world.ts';

/** Counters that show how much a run has exercised. */
export interface Tally {
  steps: number;
  faults: number;
  /** Steps that failed because of an injected fault and were retried. */
  repeated: number;
  /**
   * Undisturbed unshelves, and how many disks Quarry prepared for them. This excludes retries, which reuse the first
   * attempt's files or fall within Quarry's back-off, and edited snapshots, which may refer to another instance.
   */
  unshelves: number;
  prepared: number;
  /** Prepared disks whose clusters were compared with those of stock Nova's disk. */
  thin: number;
  /**
   * Base files needed by fault-free steps for which a raw image existed, and how many Quarry supplied (whole or lazy).
   */
  needed: number;
  whole: number;
  lazy: number;
  /** Comparisons of a file in `_base` that was still a symlink. */
  links: number;
  /** Instances left without a disk because Nova rejected their image's format. */
  refused: number;
  /** Unshelves that ran with a corrupt byte in the base image's base file. */
  damaged: number;
  /** Unshelves of snapshots that borrow packs from a private base image, by the state of that image. */
  borrowed: Partial<Record<BaseState, number>>;
  /** Operator actions, and how many of them ran while a lazy file was incomplete. */
  operations: number;
  whileLazy: number;
  /**
   * Nova actions started during each kind of outage. `waited` counts those that waited for the node because of a lazy
   * file, and `stale` those that encountered a stale disk.
   */
  outages: Partial<Record<Outage | 'waited' | 'stale', number>>;
}

/** One attempt at a step. `next` is the expected model after the step. */
interface StepAttempt {
  readonly world: World;
  readonly next: Model;
  readonly fault: Fault | undefined;
  readonly outage: Outage | undefined;
  readonly isRetry: boolean;
  readonly tally: Tally;
}

/** Steps that do not touch disks. Comparing the files is deferred to the next step or the end of the sequence. */
const NON_DISK_STEPS: readonly Step['do'][] = ['upload', 'seed', 'edit', 'share', 'throttle'];
const DONE: Outcome = { error: undefined, faultFired: false };

/** Runs a step and compares the result with the model. A step is allowed to fail once, and only if its fault fired. */
export async function runStep(world: World, step: Step, tally: Tally): Promise<void> {
  const next = applyStep(world.model, step);
  if (step.do === 'create') world.instanceIds.push(randomUUID());
  tally.steps += 1;
  for (const isRetry of [false, true]) {
    const { error, faultFired } = await tryStep(step, {
      world,
      next,
      fault: isRetry ? undefined : step.fault,
      outage: isRetry ? undefined : step.outage,
      isRetry,
      tally,
    });
    if (error !== undefined && !faultFired) throw new Error(`${isRetry ? 'the retry' : 'Nova'} failed: ${error}`);
    if (error === undefined) world.model = next;
    for (const instance of world.model.instances.keys()) world.save(instance, world.model);
    if (!NON_DISK_STEPS.includes(step.do)) tally.links += await world.check({ staysLazy: step.staysLazy ?? false });
    if (faultFired) tally.faults += 1;
    if (error === undefined) return;
    tally.repeated += 1;
  }
}

async function tryStep(step: Step, attempt: StepAttempt): Promise<Outcome> {
  const { world } = attempt;
  const { cloud, hosts, scratch, seeder } = world.site;
  switch (step.do) {
    case 'upload': {
      const url = hosts[step.host].endpoint();
      const visibility = step.owner === 'operator' ? 'public' : 'private';
      // On a full seeder, only uncompressed qcow2 has a raw image, and without one no disk could be backed by the
      // image.
      const format = world.site.isSeederFull && ['raw', 'compressed'].includes(step.format) ? 'qcow2' : step.format;
      const record = {
        ...propertiesOf(world, step.claims),
        visibility,
        disk_format: diskFormatOf(format),
        container_format: 'bare',
      };
      const id = randomUUID();
      world.imageIds.push(id);
      await world.request(url, step.owner, 'POST', '', { id, ...record });
      await world.request(url, step.owner, 'PUT', `/${id}/file`, await encodeImage(step.content, format, scratch));
      return DONE;
    }
    case 'edit':
    case 'delete': {
      const [{ owner }, path] = [itemOf(world.model.images, step.image), `/${itemOf(world.imageIds, step.image)}`];
      if (step.do === 'delete') await world.request(hosts[step.host].endpoint(), owner, 'DELETE', path);
      else {
        world.edited.add(step.image);
        const properties = Object.entries(propertiesOf(world, step.claims));
        const patch = properties.map(([name, value]) => ({ op: 'add', path: `/${name}`, value }));
        await world.request(cloud.glance.url, owner, 'PATCH', path, patch);
      }
      return DONE;
    }
    case 'share':
    case 'unshare':
      await changeMember(step, world);
      return DONE;
    case 'seed': {
      const { isRefused } = itemOf(world.model.images, step.image);
      await seeder?.seed(itemOf(world.imageIds, step.image), { getsRawImage: !isRefused });
      return DONE;
    }
    case 'clean': {
      const here = [...world.placements].filter(([, { host }]) => host === step.host);
      const servers = here.map(([instance]) => world.save(instance, world.model));
      const call = { do: 'clean', servers } as const;
      return await runWithFault(world.site, { call, host: hosts[step.host], identity: cloud.nova });
    }
    case 'throttle':
      await throttle(world);
      return DONE;
    case 'operate':
      attempt.tally.operations += 1;
      if (await operate(world, step)) attempt.tally.whileLazy += 1;
      return DONE;
    case 'write':
      await writeAsGuest(join(world.directoryOf(step.instance, hostOf(world, step)), 'disk'), step.extent, world.site);
      return DONE;
    case 'create':
    case 'rebuild':
      return await spawn(step, attempt);
    case 'snapshot':
    case 'shelve':
      return await snapshot(step, attempt);
    case 'unshelve':
      return await unshelve(step, attempt);
    case 'resize':
    case 'migrate':
      return await move(step, attempt);
  }
}

async function changeMember(step: StepOf<'share' | 'unshare'>, world: World): Promise<void> {
  const { url } = world.site.cloud.glance;
  const { owner } = itemOf(world.model.images, step.image);
  const path = `/${itemOf(world.imageIds, step.image)}`;
  const { projectId: member } = world.identityOf(step.member);
  if (step.do === 'unshare') return void (await world.request(url, owner, 'DELETE', `${path}/members/${member}`));
  await world.request(url, owner, 'PATCH', path, [{ op: 'replace', path: '/visibility', value: 'shared' }]);
  await world.request(url, owner, 'POST', `${path}/members`, { member });
}

async function spawn(step: StepOf<'create' | 'rebuild'>, attempt: StepAttempt): Promise<Outcome> {
  const { world, next } = attempt;
  const instance = step.do === 'create' ? world.model.instances.length : step.instance;
  const host = step.do === 'create' ? step.host : hostOf(world, step);
  const directory = world.directoryOf(instance, host);
  world.placements.delete(instance);
  world.lastHosts.set(instance, host);
  await rm(directory, { recursive: true, force: true });
  const vmState =
    step.do === 'create' ? 'building' : itemOf(world.model.instances, instance).state === 'active' ? 'active' : 'error';
  const server = world.save(instance, next, {
    vmState,
    taskState: step.do === 'create' ? 'spawning' : 'rebuild_spawning',
  });
  const outcome = await runNova(attempt, instance, host, { do: 'spawn', server });
  if (itemOf(next.instances, instance).state === 'active') {
    if (outcome.error === undefined) world.placements.set(instance, { host, backing: server.image });
    return outcome;
  }
  if (outcome.error === undefined || existsSync(join(directory, 'disk')))
    throw new Error(`instance ${instance} has a disk, although Nova should have rejected its image`);
  const { isRefused } = itemOf(next.images, step.image);
  if (!outcome.error.startsWith(isRefused ? 'ImageUnacceptable' : 'FlavorDiskSmallerThanImage')) return outcome;
  if (isRefused) attempt.tally.refused += 1;
  return { ...outcome, error: undefined };
}

async function snapshot(step: StepOf<'snapshot' | 'shelve'>, attempt: StepAttempt): Promise<Outcome> {
  const { world } = attempt;
  const { cloud, hosts, snapshotPath: scratch = world.site.scratch } = world.site;
  const { instance } = step;
  const { owner, image: base, content } = itemOf(world.model.instances, instance);
  const [id, host] = [randomUUID(), hostOf(world, step)];
  const properties = propertiesOf(world, { name: step.do === 'shelve' ? 'web-shelved' : step.name, base, instance });
  await world.request(cloud.glance.url, owner, 'POST', '', { id, visibility: 'private', ...properties });
  const taskState = step.do === 'shelve' ? 'shelving_image_uploading' : 'image_uploading';
  const server = world.save(instance, world.model, { taskState });
  const outcome = await runNova(attempt, instance, host, { do: 'snapshot', server, image: id, scratch });
  if (outcome.error !== undefined) {
    const { status } = await cloud.as(world.identityOf(owner)).getImage(id);
    if (status === 'active') await world.checkSnapshot(id, content);
    await world.request(cloud.glance.url, owner, 'DELETE', `/${id}`);
    return outcome;
  }
  world.imageIds.push(id);
  await world.checkSnapshot(id, content);
  const isUndisturbed = !outcome.faultFired && !attempt.outage;
  if (isUndisturbed) await hosts[host].cached(id);
  if (step.do === 'shelve') {
    if (isUndisturbed) await checkBorrowing(world, step, { id, host });
    world.placements.delete(instance);
    await rm(world.directoryOf(instance, host), { recursive: true });
  }
  return outcome;
}

/** Unshelves an instance. After a failure, Nova keeps the snapshot and leaves the instance directory unchanged. */
async function unshelve(step: StepOf<'unshelve'>, attempt: StepAttempt): Promise<Outcome> {
  const { world, isRetry, tally } = attempt;
  const { instance } = step;
  const index = isRetry ? step.retryHost : step.host;
  const host = world.site.hosts[index];
  const shelved = itemOf(world.model.instances, instance);
  const image = itemOf(world.imageIds, shelved.snapshot);
  const server = world.save(instance, world.model, { image, taskState: 'spawning' });
  const baseImage = pathInBase(host.instancesPath, server.baseImage);
  const isCached = (await kindOf(baseImage)) !== undefined;
  const isRetired = !isAvailable(itemOf(world.model.images, shelved.image), shelved.owner);
  const isFlat = isRetired && !isCached;
  const disk = join(world.directoryOf(instance, index), 'disk');
  // About half of the steps corrupt the base file. The disk must still be correct, because Nova's rebase reads the base
  // image. This is skipped if the first attempt finished the disk: that disk is reused, and no disk survives later
  // corruption of its backing file.
  const isFinished = existsSync(disk) && (await kindOf(pathInBase(host.instancesPath, image))) !== undefined;
  await using damage = step.host === step.retryHost && !isFinished ? await damageFile(baseImage) : undefined;
  const isEdited = world.edited.has(shelved.snapshot ?? -1);
  const before = attempt.fault || attempt.outage || isRetry || isEdited ? undefined : await host.countPlaced();
  const unshelving = { instance, server, host };
  const stock = world.site.comparesUnshelves ? await unshelveWithStockNova(world, unshelving) : undefined;
  const outcome = await runNova(attempt, instance, index, { do: 'spawn', server });
  if (outcome.error !== undefined) return outcome;
  if (stock) {
    // A disk from the first attempt may have been built on a corrupt base file, which has been repaired since.
    const isComparable = !isFinished && !isEdited;
    const isOverlay = isComparable && (await host.hasPreparedOverlay(image));
    // The file of a retired base image must give a thin disk, whether Quarry or Nova builds it.
    await compareWithStock(stock, unshelving, { isThin: isOverlay || (isComparable && isRetired && isCached) });
    if (isOverlay) tally.thin += 1;
  }
  if (damage) {
    await checkQcow2('the disk backed by a corrupt base file', disk, shelved.content, world.site);
    tally.damaged += 1;
  }
  if (before) {
    tally.unshelves += 1;
    tally.prepared += (await host.countPlaced()).prepared - before.prepared;
  }
  const baseState = await findBaseState(world, instance);
  if (baseState) tally.borrowed[baseState] = (tally.borrowed[baseState] ?? 0) + 1;
  world.lastHosts.set(instance, index);
  world.placements.set(instance, { host: index, backing: isFlat ? undefined : server.baseImage });
  await world.request(host.endpoint(), shelved.owner, 'DELETE', `/${image}`);
  return outcome;
}

/** Moves an instance. A resize copies the disk before the destination fetches the image, and a live migration after. */
async function move(step: StepOf<'resize' | 'migrate'>, attempt: StepAttempt): Promise<Outcome> {
  const { world, next } = attempt;
  const { instance } = step;
  const from = hostOf(world, step);
  const to = from === 0 ? 1 : 0;
  const [source, target] = [world.directoryOf(instance, from), world.directoryOf(instance, to)];
  const copy = (): Promise<void> => copyDisk(join(source, 'disk'), join(target, 'disk'));
  const isResize = step.do === 'resize';
  // Nova refuses to live migrate into an existing directory until the operator removes it.
  await (isResize ? copy() : rm(target, { recursive: true, force: true }));
  const server = world.save(instance, next, { taskState: isResize ? 'resize_finish' : 'migrating' });
  const sourceHost = world.site.hosts[from].instancesPath;
  const outcome = await runNova(attempt, instance, to, { do: isResize ? 'spawn' : 'receive', server, sourceHost });
  if (outcome.error !== undefined) return outcome;
  if (!isResize) await copy();
  await rm(source, { recursive: true });
  world.lastHosts.set(instance, to);
  world.placements.set(instance, { host: to, backing: world.placements.get(instance)?.backing });
  return outcome;
}

async function runNova(attempt: StepAttempt, instance: number, index: HostIndex, call: NovaCall): Promise<Outcome> {
  const { world, next, fault, outage, tally } = attempt;
  const host = world.site.hosts[index];
  const { owner, image } = itemOf(next.instances, instance);
  const identity = world.identityOf(owner);
  await host.settle();
  if (outage) {
    const outcome = await runInOutage(world.site, { call, host, identity }, outage);
    const count = (name: keyof Tally['outages']): void => void (tally.outages[name] = (tally.outages[name] ?? 0) + 1);
    count(outage);
    if (outcome.hasWaited) count('waited');
    if (outcome.faultFired) count('stale');
    return outcome;
  }
  if (fault) return await runWithFault(world.site, { call, host, identity, fault });
  const id = itemOf(world.imageIds, image);
  const isMissing = (await kindOf(pathInBase(host.instancesPath, id))) === undefined;
  const isNeeded =
    isMissing && isAvailable(itemOf(next.images, image), owner) && (await world.site.seeder?.hasRawImage(id));
  if (isNeeded && call.do !== 'snapshot') tally.needed += 1;
  const before = await host.countPlaced();
  const outcome = await runWithFault(world.site, { call, host, identity });
  const after = await host.countPlaced();
  for (const kind of ['whole', 'lazy'] as const) tally[kind] += after[kind] - before[kind];
  return outcome;
}

function hostOf({ lastHosts }: World, { instance }: { readonly instance: number }): HostIndex {
  const host = lastHosts.get(instance);
  if (host === undefined) throw new Error(`instance ${instance} was never scheduled to a host`);
  return host;
}

function propertiesOf({ imageIds, instanceIds }: World, { name, base, instance }: Claims): Record<string, string> {
  if (base === undefined) return { name };
  const ids = { base_image_ref: itemOf(imageIds, base), instance_uuid: itemOf(instanceIds, instance) };
  return { name, image_type: 'snapshot', ...ids };
}
