/** What a host and the tracker send each other about the limit on the link of the image store. */
import { pb } from '@quarry/network/messages';
import { channelNumbers } from '../service.ts';
import type { Channel } from '../service.ts';

/** The limit on the link of the image store, for all hosts together. Infinity: no limit. */
export interface OriginLimit {
  readonly bytesPerSecond: number;
  /** Maximum number of simultaneous reads from the origin. */
  readonly reads: number;
}

export const isLimit = ({ bytesPerSecond, reads }: OriginLimit): boolean => Math.min(bytesPerSecond, reads) < Infinity;
export const isSameLimit = (a: OriginLimit, b: OriginLimit): boolean =>
  a.bytesPerSecond === b.bytesPerSecond && a.reads === b.reads;

/** Maximum number of reads that a host reports. Further reads wait in the host. */
export const MAX_READS = 256;

/** All that a host wants. It replaces the earlier update. */
export interface QuotaUpdate {
  /** The sum of all bytes that this tracker has granted to the host, and of those that the host wants now. */
  readonly totalBytes: number;
  /** The reads that have a slot or wait for one. A host never uses an id twice. */
  readonly reads: readonly { readonly id: number; readonly hasSlot: boolean }[];
}

export interface QuotaNotice {
  /** The host may take this many more bytes. */
  readonly bytes: number;
  /** All reads of the host that have a slot. The others must wait. */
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
