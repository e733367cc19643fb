/** Pins determine which host stores which image, for which owner, and for how long. See ../README.md. */
export { chooseHosts, type PrefetchTargets } from './cluster/decide-hosts.ts';
export { countReplicas, findUnreplicated } from './cluster/find-unreplicated.ts';
export { createTask, followPins, isOpenTask, removePins, type PinTask } from './cluster/follow-pins.ts';
export { createLazyPins, type LazyPin } from './cluster/lazy-pins.ts';
export { DEFAULT_GROUP, findGroupViolation, type ChosenHost, type HostGroups } from './groups.ts';
export { findLocalManifests } from './host/local-work.ts';
export type { PinService } from './host/pin-service.ts';
export { pinOfReason } from './host/pin-table.ts';
export type { SettledPin } from './host/running-pin.ts';
export { openPins } from './open-pins.ts';
export { nameOfPin, pinOwners } from './pin.ts';
export type { PinOwner, PinState, PinStatus, WantedPin } from './pin.ts';
export type { RequestPins } from './pin-calls.ts';
export type { HostStates, Moves } from './shelved/find-moves.ts';
export { isOnHosts } from './shelved/is-on-hosts.ts';
export { createReadiness, type ListedForecast, type Readiness, type SnapshotForm } from './shelved/readiness.ts';
export { createServedProjects, onlyGroupOf, type ServedProjects } from './shelved/served-projects.ts';
export { ShelvedReplicas } from './shelved/shelved-replicas.ts';
export { isShelvedSnapshot } from './shelved/snapshots.ts';
export {
  unreadyReasons,
  type SnapshotForecast,
  type BackgroundReads,
  type Unready,
  type UnreadyReason,
} from './shelved/forecast.ts';
export { keepsBase } from './pin.ts';
