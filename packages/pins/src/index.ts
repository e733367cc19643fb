/**
 * pins: which host keeps which image, for which owner, and until when. Start at `pin.ts` and `open-pins.ts`.
 * - host/ has the pins of this host, and does the work of each owner.
 * - cluster/ requests pins on other hosts: for a prefetch and for a lazy file.
 * - shelved/ keeps each shelved snapshot on two hosts by default, and counts the snapshots that are ready.
 *
 * A host decides whether it accepts the requester (`host/decide-request.ts`), and whether it has space
 * (`host/decide-space.ts`). It saves the pin in its cache, and the requester saves nothing. One call makes, renews,
 * ends and lists pins (`pin-calls.ts`). The request contains the key of the image, so it passes `guard-keys.ts`, which
 * checks that the host is approved, and logs it. `groups.ts` decides in which group a private image belongs.
 *
 * A seeder ranks the copies of all shelved snapshots (`shelved/rank-replicas.ts`), decides which host keeps which
 * (`shelved/decide-replicas.ts`), and moves the hosts towards that in a loop (`shelved/shelved-replicas.ts`).
 *
 * A recent snapshot that no host has needs one more step. The seeder repeats the decision as if it had read all such
 * snapshots (`shelved/decide-reads.ts`). It then reads those that would get a place, one after another
 * (`shelved/seeder-reads.ts`). The real decision now sees a sender, and makes the pins.
 */
export { chooseHosts, type PrefetchTargets } from './cluster/decide-hosts.ts';
export { countReplicas, findUnreplicated } from './cluster/find-unreplicated.ts';
export { createTask, followPins, isOpenTask, removePins, type PinTask } from './cluster/follow-pins.ts';
export { createLazyPins, type LazyPin } from './cluster/lazy-pins.ts';
export { DEFAULT_GROUP, findGroupObstacle, type ChosenHost, type HostGroups } from './groups.ts';
export { findLocalManifests } from './host/local-work.ts';
export type { PinService } from './host/pin-service.ts';
export { pinOfReason } from './host/pin-table.ts';
export { openPins } from './open-pins.ts';
export { nameOfPin, pinOwners } from './pin.ts';
export type { PinOwner, PinState, PinStatus, WantedPin } from './pin.ts';
export type { RequestPins } from './pin-calls.ts';
export type { HostStates, Moves } from './shelved/find-moves.ts';
export { isOnHosts } from './shelved/is-on-hosts.ts';
export { createReadiness, type Readiness, type SnapshotForm } from './shelved/readiness.ts';
export { ShelvedReplicas } from './shelved/shelved-replicas.ts';
export { isShelvedName } from './shelved/snapshots.ts';
export {
  unreadyReasons,
  type SnapshotForecast,
  type BackgroundReads,
  type Unready,
  type UnreadyReason,
} from './shelved/forecast.ts';
