import { randomUUID } from 'node:crypto';
import { join } from 'node:path';
import { startNovaApi, type NovaApiChanges } from '@quarry/rig';
import { startGlance, startNovaClient } from '@quarry/rig/openstack';
import { onTestFinished } from 'vitest';

/** Stops the service when the test finishes. */
export function stoppedLater<Service extends { stop(): Promise<void> }>(service: Service): Service {
  onTestFinished(() => service.stop());
  return service;
}

/**
 * Starts a real Glance without Keystone, real Nova code behind the command `prefix`, and a fake Nova API. That API
 * reports each instance in `snapshots` as being unshelved, and each instance in `shelving` as being shelved.
 */
export async function startOpenStack(root: string, prefix: readonly string[] = [], stopLater = stoppedLater) {
  const snapshots = new Map<string, string>();
  const shelving = new Map<string, string>();
  const apiChanges: NovaApiChanges = { shelving };
  const [glance, nova, api] = await Promise.all([
    startGlance({ dir: join(root, 'glance') }).then(stopLater),
    startNovaClient(root, {}, prefix).then(stopLater),
    startNovaApi((instance) => snapshots.get(instance), apiChanges).then(stopLater),
  ]);
  const identity = { userId: 'user', projectId: 'project', token: randomUUID() };
  return { glance, nova, api, identity, snapshots, shelving, apiChanges };
}
