import type { TransferDeps, TransferOptions, TransferService } from './transfer-service.ts';

/** Resolves when the data port listens. Rejects with SWARM_BAD_ADDRESS if an address is wrong or in use. */
export function createTransfer(_deps: TransferDeps, _options: TransferOptions): Promise<TransferService> {
  return Promise.reject(new Error('createTransfer is not implemented yet'));
}
