// The decisions of the swarm, as pure functions for the daemon and the simulator.
export { createFetchScheduler } from './scheduler/fetch-scheduler.ts';
export type { FetchScheduler, SchedulerLoad } from './scheduler/fetch-scheduler.ts';
export * from './scheduler/fetch-events.ts';
export { createLeaveWatch, leaveDefaults } from './scheduler/leave-watch.ts';
export type { LeaveOptions, LeaveVerdict, LeaveWatch } from './scheduler/leave-watch.ts';
export { createLinkPace, createReportTimes } from './scheduler/link-pace.ts';
export type { LinkPace, NewsDelay, PaceSlots, ReportTimes } from './scheduler/link-pace.ts';
export { createSeederLedger } from './scheduler/seeder-ledger.ts';
export type { SeederLedger } from './scheduler/seeder-ledger.ts';
export type {
  LedgerAction,
  LedgerEvent,
  LedgerOptions,
  LedgerStatus,
  RegiveReason,
} from './scheduler/ledger-events.ts';
export { createSenderSlots } from './scheduler/sender-slots.ts';
export type { SenderSlots, SlotVerdict } from './scheduler/sender-slots.ts';
export * from './scheduler/piece-masks.ts';
export type { SchedulerOptions } from './scheduler/scheduler-options.ts';
export {
  hasZones,
  isFirstOf,
  isOtherZone,
  isSameZone,
  neighbourDefaults,
  neighboursOf,
} from './membership/neighbours.ts';
export type { Neighbour, NeighbourOptions } from './membership/neighbours.ts';
export * from './budget/budget-events.ts';
export type { BudgetAnswer, BudgetAsk, OriginBudget } from './protocol/origin-budget.ts';
export { createBudgetGrantor } from './budget/budget-grantor.ts';
export type { BudgetGrantor, GrantorStatus } from './budget/budget-grantor.ts';
export { createBudgetHolder } from './budget/budget-holder.ts';
export type { BudgetHolder, HolderStatus } from './budget/budget-holder.ts';
export { createMemberRoll, rankGrantors } from './budget/grantor-choice.ts';
export type { MemberRoll } from './budget/grantor-choice.ts';
export { createLeaseBucket, BUCKET_BURST_BYTES, BUCKET_LATE_MS } from './budget/lease-bucket.ts';
export type { LeaseBucket } from './budget/lease-bucket.ts';
