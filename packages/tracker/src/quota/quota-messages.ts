/** Messages between a host and the tracker about the limit on the Glance store's link. */
import { pb } from '@quarry/network/messages';
import { channelNumbers } from '../service.ts';
import type { Channel } from '../service.ts';

/** The cluster-wide limit on the Glance store's link. A value of Infinity means unlimited. */
export interface OriginLimit {
  readonly bytesPerSecond: number;
  /** Maximum number of concurrent origin reads. */
  readonly reads: number;
}

export const isLimit = ({ bytesPerSecond, reads }: OriginLimit): boolean => Math.min(bytesPerSecond, reads) < Infinity;
export const isSameLimit = (a: OriginLimit, b: OriginLimit): boolean =>
  a.bytesPerSecond === b.bytesPerSecond && a.reads === b.reads;

/** Maximum number of reads that a host reports to the tracker. Additional reads are queued locally. */
export const MAX_READS = 256;

/** A host's complete demand. Each update replaces the previous one. */
export interface QuotaUpdate {
  /** All bytes that this tracker has granted to the host so far, plus the bytes that the host is requesting now. */
  readonly totalBytes: number;
  /**
   * The reads that hold a slot or are waiting for one. `hasSlot` is true once any tracker has given the read a slot. A
   * host never reuses an ID.
   */
  readonly reads: readonly { readonly id: number; readonly hasSlot: boolean }[];
}

export interface QuotaNotice {
  /** Additional bytes granted to the host. */
  readonly bytes: number;
  /** All of the host's reads that hold a slot. Its other reads must wait. */
  readonly slots: readonly { readonly id: number }[];
}

const id = [1, pb.uint()] as const;
const read = pb.message<QuotaUpdate['reads'][number]>('QuotaRead', { id, hasSlot: [2, pb.bool] });

export const quotaChannel: Channel<QuotaUpdate, QuotaNotice> = {
  number: channelNumbers.quota,
  update: pb.message<QuotaUpdate>('QuotaUpdate', {
    totalBytes: [1, pb.uint()],
    reads: [3, pb.repeated(read, MAX_READS)],
  }),
  notice: pb.message<QuotaNotice>('QuotaNotice', {
    bytes: [2, pb.uint(2 ** 32)],
    slots: [3, pb.repeated(pb.message<{ readonly id: number }>('QuotaSlot', { id }), MAX_READS)],
  }),
};
