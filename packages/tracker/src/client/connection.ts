import type { PeerId } from '@quarry/content';
import type { MessageStream } from '@quarry/network';
import { createTokenBucket } from '@quarry/runtime';
import type { Clock, Logger } from '@quarry/runtime';
import type { Credit } from '../credit.ts';
import type { Member } from '../members/member.ts';
import { MAX_MEMBERS } from '../members/roster.ts';
import { createOutbox } from '../outbox.ts';
import { batchMessage, memberChannel } from '../stream-messages.ts';
import type { MemberNotice, Part } from '../stream-messages.ts';

/** The tracker is considered lost after three seconds without a message. */
const SILENT_TICKS = 12;
/** Updates sent less than this far apart are batched into one message. */
const MIN_GAP_MS = 5;
/**
 * Rate limit for urgent updates that bypass batching. A higher rate would exceed the tracker's per-host limit (see
 * `credit.ts`).
 */
const URGENT_UPDATES = { tokensPerSecond: 200, burst: 2000 };

/** The host's side of a session with one tracker. */
export interface Connection {
  readonly peer: PeerId;
  /** The connected members, excluding this host. */
  readonly members: ReadonlyMap<PeerId, Member>;
  /** The hosts that belonged to the cluster but were offline when the session started. */
  readonly absent: ReadonlyMap<PeerId, Member>;
  send(part: Part, options?: { readonly isUrgent: boolean }): void;
  /** Sends heartbeats, and closes the connection if the tracker is silent. */
  tick(): void;
  close(): void;
}

export interface ConnectionEvents {
  /** Called when the tracker has accepted this host and sent the complete member list. */
  onReady(): void;
  /** Called when a member joins or changes, but never before `onReady`. */
  onJoined(member: Member): void;
  /** Called for each service notice after `onReady`. Throwing closes the connection. */
  onPart(part: Part): void;
  onClose(): void;
}

export interface TrackerLink {
  readonly peer: PeerId;
  readonly stream: MessageStream;
  /** Limits the processing time that an untrusted tracker can consume on this host. */
  readonly credit: Credit | undefined;
  /** Corrects the role in a member entry, because an untrusted tracker could report a node as a seeder. */
  readonly verify: (member: Member) => Member;
}

export function openConnection(
  deps: { readonly self: () => Member; readonly clock: Clock; readonly logger: Logger },
  { peer, stream, credit, verify }: TrackerLink,
  events: ConnectionEvents,
): Connection {
  const { clock, logger } = deps;
  const self = deps.self().peer;
  const outbox = createOutbox(stream, clock);
  const members = new Map<PeerId, Member>();
  const absent = new Map<PeerId, Member>();
  const urgentUpdates = createTokenBucket({ ...URGENT_UPDATES, nowMs: clock.now() });
  let isReady = false;
  let isClosed = false;
  let isFlushDue = false;
  let ticks = 0;
  let silentTicks = 0;
  let flushedAtMs = -Infinity;
  let described = '';

  const flush = (): void => {
    isFlushDue = false;
    flushedAtMs = clock.now();
    outbox.flush();
  };
  const send: Connection['send'] = (part, options) => {
    outbox.add(part);
    if (options?.isUrgent && urgentUpdates.tryTake(clock.now(), 1)) return outbox.flush();
    if (isFlushDue) return;
    isFlushDue = true;
    const waitMs = flushedAtMs + MIN_GAP_MS - clock.now();
    if (waitMs > 0) clock.after(waitMs, flush);
    else queueMicrotask(flush);
  };
  const sendHello = (): void => {
    const member = deps.self();
    const text = JSON.stringify(member);
    if (text === described) return;
    described = text;
    send({ channel: memberChannel.number, body: memberChannel.update.encode({ member }) });
  };
  const close: Connection['close'] = () => {
    if (isClosed) return;
    isClosed = true;
    flush();
    stream.close();
    events.onClose();
  };
  const handleMember = (notice: MemberNotice): void => {
    const { joined, left } = notice;
    if (joined?.peer === self || (joined && members.size >= MAX_MEMBERS)) return;
    if (joined) members.set(joined.peer, verify(joined));
    if (left) members.delete(left);
    const other = notice.absent?.peer === self ? undefined : notice.absent;
    const added = joined ?? (other && !members.has(other.peer) ? other : undefined);
    if (isReady) return added && events.onJoined(verify(added));
    if (other && absent.size < MAX_MEMBERS) absent.set(other.peer, verify(other));
    isReady = notice.isComplete;
    if (isReady) events.onReady();
  };
  const handle = (part: Part): void => {
    if (part.channel === memberChannel.number) handleMember(memberChannel.notice.decode(part.body));
    else if (isReady) events.onPart(part);
  };

  stream.listen({
    onMessage(bytes) {
      silentTicks = 0;
      try {
        for (const part of batchMessage.decode(bytes).parts) {
          if (isClosed) return;
          if (credit?.isSpent(peer))
            throw new RangeError("the tracker's messages exceeded their processing time limit");
          if (credit) credit.timed([peer], () => handle(part));
          else handle(part);
        }
      } catch (error) {
        logger.warn('cannot process a message from the tracker; closing the connection', { peer, error });
        close();
      }
    },
    onClose: () => close(),
  });
  sendHello();
  return {
    peer,
    members,
    absent,
    send,
    tick() {
      silentTicks += 1;
      if (silentTicks > SILENT_TICKS) return close();
      ticks += 1;
      if (ticks % 20 === 0) sendHello(); // the host's addresses can change
      outbox.tick();
    },
    close,
  };
}
