/** Entry point for the simulator: the tracker's scheduling and quota logic, without I/O. */
export type * from './scheduler/scheduler-port.ts';
export * from './segments/segment-messages.ts';
export { createScheduler } from './scheduler/scheduler.ts';
export type { OriginLimit, QuotaNotice, QuotaUpdate } from './quota/quota-messages.ts';
export { createQuotaTable } from './quota/quota-table.ts';
export type { QuotaTable } from './quota/quota-table.ts';
export type { QuotaState } from './quota/quota-state.ts';
export { quotaChannel } from './quota/quota-messages.ts';
export { createByteCredit } from './quota/byte-credit.ts';
export type { ByteCredit } from './quota/byte-credit.ts';
