/** Framing of the stream between a host and its tracker, and the membership messages. */
import type { PeerId } from '@quarry/content';
import type { MessageLimits } from '@quarry/network';
import { pb } from '@quarry/network/messages';
import type { Message } from '@quarry/network/messages';
import { memberMessage } from './members/member.ts';
import type { Member } from './members/member.ts';
import { channelNumbers } from './service.ts';
import type { Channel } from './service.ts';

export const TRACKER_PROTOCOL = '/quarry/tracker/2';
export const DESCRIBE_CALL = 'tracker.describe';
export const MAX_PART_BYTES: number = 2 ** 20;
export const MAX_PARTS = 4096;
export const streamLimits: MessageLimits = { maxMessageBytes: 3 * MAX_PART_BYTES, maxQueuedBytes: 32 * MAX_PART_BYTES };

/** Both sides measure silence in ticks, so a host whose own event loop was blocked does not time out the other side. */
export const TICK_MS = 250;
/**
 * Each side sends at least an empty batch at this interval. The interval is measured with the clock rather than in
 * ticks, because a busy host ticks late.
 */
export const HEARTBEAT_MS = 900;

/** An update or a notice. Receivers ignore unknown channels. */
export interface Part {
  readonly channel: number;
  readonly body: Uint8Array;
}

export interface Batch {
  readonly parts: readonly Part[];
}

const part = pb.message<Part>('Part', { channel: [1, pb.uint()], body: [2, pb.bytes(MAX_PART_BYTES)] });
export const batchMessage: Message<Batch> = pb.message<Batch>('Batch', { parts: [1, pb.repeated(part, MAX_PARTS)] });

/** A host's first update. It is resent whenever the host's description changes. */
export interface Hello {
  readonly member: Member;
  /**
   * Set by a seeder when `member` describes another host from its roster. A new tracker would otherwise not count that
   * host as a member.
   */
  readonly isOther?: boolean | undefined;
}

export interface MemberNotice {
  readonly joined: Member | undefined;
  readonly left: PeerId | undefined;
  /** A host that belongs to the cluster but is not connected. */
  readonly absent: Member | undefined;
  /** Marks the end of the initial member list. */
  readonly isComplete: boolean;
}

export const memberChannel: Channel<Hello, MemberNotice> = {
  number: channelNumbers.members,
  update: pb.message<Hello>('Hello', {
    member: [1, memberMessage],
    isOther: [3, pb.optional(pb.bool)],
  }),
  notice: pb.message<MemberNotice>('MemberNotice', {
    joined: [1, pb.optional(memberMessage)],
    left: [2, pb.optional(pb.peerId)],
    isComplete: [4, pb.bool],
    absent: [5, pb.optional(memberMessage)],
  }),
};

/** The response to `DESCRIBE_CALL`. */
export interface Description {
  readonly member: Member;
  readonly tracker: Member | undefined;
}

export const descriptionMessage: Message<Description> = pb.message<Description>('Description', {
  member: [1, memberMessage],
  tracker: [2, pb.optional(memberMessage)],
});
