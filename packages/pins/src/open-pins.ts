import type { Lifecycle } from '@quarry/runtime';
import { guardKeys } from './guard-keys.ts';
import type { KeyGuardDeps } from './guard-keys.ts';
import { backgroundSwarm } from './host/background-swarm.ts';
import { createImageWork } from './host/fill-work.ts';
import { createLazyWork } from './host/lazy-work.ts';
import type { LazyDeps } from './host/lazy-work.ts';
import { createLocalWork } from './host/local-work.ts';
import { PinService } from './host/pin-service.ts';
import type { PinServiceDeps } from './host/pin-service.ts';
import { SnapshotWork, type SnapshotDeps } from './host/snapshot-work.ts';
import { openPinCalls } from './pin-calls.ts';
import type { PinCallsDeps, RequestPins } from './pin-calls.ts';

export type PinsDeps = SnapshotDeps &
  LazyDeps &
  PinCallsDeps &
  KeyGuardDeps &
  Omit<PinServiceDeps, 'works' | 'self' | 'isApproved'>;

/**
 * Loads this host's pins, resumes their downloads, and serves pin requests from other hosts until `lifecycle` closes.
 */
export async function openPins(
  deps: PinsDeps,
  lifecycle: Lifecycle,
): Promise<{ readonly pins: PinService; readonly requestPins: RequestPins }> {
  const works: PinServiceDeps['works'] = {
    operator: createLocalWork(deps),
    prefetch: createImageWork({ ...deps, swarm: backgroundSwarm(deps.swarm, { isPublicOnly: false }) }),
    shelve: new SnapshotWork({ ...deps, swarm: backgroundSwarm(deps.swarm, { isPublicOnly: true }) }),
    lazy: createLazyWork(deps),
  };
  const isApproved = (peer: string): boolean => deps.trustsPeer(peer) || deps.hostList.groupOf(peer) !== undefined;
  const pins = new PinService({ ...deps, works, self: deps.network.peerId, isApproved });
  lifecycle.onClose('pins', () => pins.close());
  await pins.open();
  const call = openPinCalls(deps, (request, from, options) => pins.answer(request, from, options));
  return { pins, requestPins: guardKeys(deps, call) };
}
