export { createTransfer } from './create-transfer.ts';
export type * from './transfer-service.ts';
