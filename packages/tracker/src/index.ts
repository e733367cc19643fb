/**
 * tracker: decides all that concerns more than one host. Start at `service.ts`. PROTOCOL.md describes the messages.
 * - members/ knows which hosts are in the cluster.
 * - segments/ is the half in each host: it reports what the host has and needs, and starts the assigned streams.
 * - scheduler/ names a source for each segment (`choose.ts`). A seeder comes last.
 * - quota/ divides the limit on reads from the store.
 * - images/ passes on which host knows which image.
 * - settings/ spreads what a seeder has signed: limits, bans, and the list of hosts.
 *
 * The tracker runs in the first seeder. If that fails, the next seeder takes over, or a node while no seeder can be
 * reached. The tracker saves nothing: the hosts send their state again, and running streams continue. That includes
 * the signed settings, so two seeders agree, and a restored seeder needs only its key.
 */
export type { DataProblem, HostEntry, Member, PassthroughReason, Role } from './members/member.ts';
export { channelNumbers } from './service.ts';
export type * from './service.ts';
export type * from './segments/fetcher-port.ts';
export { createQuotaClient } from './quota/quota-client.ts';
export type { QuotaClient } from './quota/quota-client.ts';
export type { QuotaStatus } from './quota/quota-state.ts';
export type { OriginLimit } from './quota/quota-messages.ts';
export { serveQuota } from './quota/quota-service.ts';
export type { QuotaService } from './quota/quota-service.ts';
export { imageChannel, MAX_IMAGE_ITEMS } from './images/image-messages.ts';
export type * from './images/image-messages.ts';
export { serveImages } from './images/image-service.ts';
export {
  decodeSetting,
  encodeSetting,
  isGenuine,
  isHostChange,
  MAX_CERTIFICATES,
  subjectOf,
} from './settings/cluster-setting.ts';
export type { ClusterSetting, SettingChange } from './settings/cluster-setting.ts';
export { createSettingsClient } from './settings/settings-client.ts';
export type { IssueReport, SettingsClient, SettingsClientDeps } from './settings/settings-client.ts';
export { serveSettings } from './settings/settings-service.ts';
export { dataProblems, memberMessage } from './members/member.ts';
export { openTracker } from './open-tracker.ts';
export type { OpenedTracker, TrackerDeps } from './open-tracker.ts';
export { createFetcher } from './segments/fetcher.ts';
export type { SchedulerStats } from './scheduler/scheduler-port.ts';
export { serveSegments } from './scheduler/segment-service.ts';
export type { SegmentService } from './scheduler/segment-service.ts';
