/**
 * pins: which host keeps which image, for which owner, and until when. Start at `pin.ts` and `open-pins.ts`.
 * - host/ has the pins of this host, and does the work of each owner.
 * - cluster/ requests pins on other hosts: for a prefetch and for a lazy file.
 * - shelved/ keeps shelved snapshots on two hosts, and counts those that need no store.
 */
export { chooseHosts, type PrefetchTargets } from './cluster/decide-hosts.ts';
export { countCopies, findUncopied } from './cluster/find-uncopied.ts';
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
export type { Moves } from './shelved/find-moves.ts';
export { isOnHosts } from './shelved/is-on-hosts.ts';
export { createReadiness, type Readiness, type SnapshotForm } from './shelved/readiness.ts';
export { ShelvedCopies } from './shelved/shelved-copies.ts';
export { isShelvedName } from './shelved/snapshots.ts';
export {
  unreadyReasons,
  type SnapshotForecast,
  type UnaskedReads,
  type Unready,
  type UnreadyReason,
} from './shelved/forecast.ts';
