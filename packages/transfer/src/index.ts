/** Sends and receives segments on worker threads. See ../README.md. */
export { createTransfer } from './create-transfer.ts';
export type * from './transfer-service.ts';
