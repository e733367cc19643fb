import type { Tracker } from '../service.ts';
import type { OriginLimit } from './quota-messages.ts';

export interface QuotaService {
  /** The hosts that read or wait, their reads, and the part of the limit (0 to 1) that this tracker may grant. */
  status(): { readonly hosts: number; readonly reads: number; readonly share: number };
}

/** `limit` returns the limit of this host: pass `QuotaClient.ownLimit`. */
export function serveQuota(_tracker: Tracker, _options: { readonly limit: () => OriginLimit }): QuotaService {
  return { status: () => ({ hosts: 0, reads: 0, share: 0 }) };
}
