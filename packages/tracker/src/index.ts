/** The cluster coordinator and its client on each host. See ../README.md. */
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
  isSignedByCluster,
  isHostChange,
  isNewIn,
  MAX_CERTIFICATES,
  MAX_PURGES,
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
