/** The messages in which each host reports its problems to the tracker, which forwards them to every seeder. */
import type { PeerId } from '@quarry/content';
import { pb } from '@quarry/network/messages';
import type { FieldType } from '@quarry/network/messages';
import { channelNumbers } from '@quarry/tracker';
import type { Channel } from '@quarry/tracker';

export const MAX_PROBLEMS = 16;

/** A failed check, in the reporting host's own words. See `Finding`. */
export interface Problem {
  readonly cause: string;
  readonly isError: boolean;
  readonly message: string;
  readonly advice: string;
}

export interface HostHealth {
  /** Errors come first. */
  readonly problems: readonly Problem[];
  /** Whether a problem on the host makes its unshelves slow, even for snapshots that are ready. */
  readonly slowsUnshelves: boolean;
  /** Whether the host is configured for prepared disks, and so reads raw images during an unshelve. */
  readonly preparesDisks: boolean;
}

/**
 * A single line of text that the sender truncates to fit, because an invalid message would terminate its tracker
 * session. The receiver repeats this, because the sender may be compromised.
 */
export function shortText(length: number): FieldType<string> {
  const shorten = (text: string): string => text.slice(0, length).replaceAll(/[\p{Cc}\p{Cf}\p{Zl}\p{Zp}]/gu, ' ');
  return pb.mapped<string, string>(pb.text(3 * length), { encode: shorten, decode: shorten });
}

const problem = pb.message<Problem>('HostProblem', {
  cause: [1, shortText(40)],
  isError: [2, pb.bool],
  message: [3, shortText(500)],
  advice: [4, shortText(400)],
});

const health = pb.message<HostHealth>('HostHealth', {
  problems: [1, pb.repeated(problem, MAX_PROBLEMS)],
  slowsUnshelves: [2, pb.bool],
  preparesDisks: [3, pb.bool],
});

/** Each message replaces the previous one about that host. A notice without `health` means that the host has left. */
export const problemChannel: Channel<HostHealth, { readonly peer: PeerId; readonly health: HostHealth | undefined }> = {
  number: channelNumbers.problems,
  update: health,
  notice: pb.message('HealthOfHost', { peer: [1, pb.peerId], health: [2, pb.optional(health)] }),
};
