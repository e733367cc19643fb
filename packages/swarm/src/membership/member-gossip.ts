import type { PeerId } from '@quarry/content';
import { createTokenBucket } from '@quarry/runtime';
import type { Clock } from '@quarry/runtime';
import type { GossipMessage, Network } from '../ports/network.ts';
import { overriding } from '../scope.ts';

/** A network whose subscribers only receive messages of members. */
export interface MemberGossip {
  readonly network: Network;
  /** Delivers the messages of peers that are members now. */
  membersChanged(): void;
}

/**
 * Maximum size of messages that wait because their author is no member yet. A new node announces what it needs before
 * all others know it, and repeats it only after seconds.
 */
const MAX_WAITING_BYTES = 8 * 1024 * 1024;
const MAX_WAITING_MS = 30_000;
/** Limit in bytes on messages of unknown authors that are passed on, for all authors together. Allows a mass start. */
const UNKNOWN_AUTHORS = { burst: MAX_WAITING_BYTES, tokensPerSecond: 1024 * 1024 };

export function createMemberGossip(deps: {
  readonly network: Network;
  readonly clock: Clock;
  readonly isMember: (peer: PeerId) => boolean;
}): MemberGossip {
  const { clock, isMember } = deps;
  const bucket = createTokenBucket({ ...UNKNOWN_AUTHORS, nowMs: clock.now() });
  const waiting = new Set<{ readonly message: GossipMessage; readonly atMs: number; readonly deliver: () => void }>();
  let waitingBytes = 0;

  const mayPass = (message: GossipMessage): boolean => bucket.tryTake(clock.now(), memoryOf(message));
  const wait = ({ author, bytes }: GossipMessage, onMessage: (message: GossipMessage) => void): void => {
    // A copy, because the bytes are part of a packet that may be much larger.
    const message = { author, bytes: new Uint8Array(bytes) };
    waiting.add({ message, atMs: clock.now(), deliver: () => onMessage(message) });
    waitingBytes += memoryOf(message);
    for (const oldest of waiting) {
      if (waitingBytes <= MAX_WAITING_BYTES && clock.now() - oldest.atMs <= MAX_WAITING_MS) break;
      waiting.delete(oldest);
      waitingBytes -= memoryOf(oldest.message);
    }
  };
  const subscribe: Network['subscribe'] = (topic, { validate, onMessage }) =>
    deps.network.subscribe(topic, {
      validate: (message) => (isMember(message.author) || mayPass(message) ? validate(message) : 'ignore'),
      onMessage: (message) => (isMember(message.author) ? onMessage(message) : wait(message, onMessage)),
    });
  return {
    network: overriding(deps.network, { subscribe }),
    membersChanged() {
      for (const one of waiting) {
        if (!isMember(one.message.author)) continue;
        waiting.delete(one);
        waitingBytes -= memoryOf(one.message);
        one.deliver();
      }
    },
  };
}

/** Estimated memory for a waiting message, in bytes. */
function memoryOf({ bytes }: GossipMessage): number {
  return bytes.length + 512;
}
