/** Client and server for the `pin` call, which creates, renews, removes and lists pins on another host. */
import type { PeerId } from '@quarry/content';
import type { Network } from '@quarry/network';
import { createRequestLimit, SwarmError } from '@quarry/network/messages';
import { within } from '@quarry/runtime';
import type { Abortable, AbortOptions, Clock } from '@quarry/runtime';
import type { Member } from '@quarry/tracker';
import type { PinAnswer, PinRequest, PinStatus } from './pin.ts';
import { MAX_LISTED_PINS, MAX_NAMED_PINS, MAX_REASON_BYTES, pinAnswer, pinRequest } from './pin-messages.ts';

export interface Requester {
  readonly peer: string;
  /** Whether the requester is this host or a seeder. */
  readonly isTrusted: boolean;
}

export type AnswerPinRequest = (request: PinRequest, from: Requester, options: Abortable) => Promise<PinAnswer>;

/**
 * Sends a pin request to a cluster member or to this host, splitting long lists across several calls. Rejects with the
 * errors of `Network.call`, or with RUNTIME_STALLED if the host does not respond in time.
 */
export type RequestPins = (host: PeerId, request: Partial<PinRequest>, options: AbortOptions) => Promise<PinAnswer>;

export interface PinCallsDeps {
  readonly network: Pick<Network, 'peerId' | 'dial' | 'call' | 'handle'>;
  readonly findMember: (peer: PeerId) => Member | undefined;
  readonly trustsPeer: (peer: string) => boolean;
  readonly clock: Clock;
}

const CALL_NAME = 'pin';
const MAX_REQUEST_BYTES = 2 ** 20;
const MAX_ANSWER_BYTES = 2 ** 24;
/** Timeout for a single call, on top of its `waitMs`. */
const ANSWER_MS = 5000;
/**
 * Per-node rate limit, in which each request and each pin in it counts as one. A node renews each lazy pin four times a
 * minute.
 */
const REQUEST_LIMIT = { burst: 2048, perSecond: 128 };

/** Registers the handler for incoming `pin` calls, and returns the function that sends outgoing ones. */
export function openPinCalls(deps: PinCallsDeps, answer: AnswerPinRequest): RequestPins {
  const { network, findMember, clock } = deps;
  serveCalls(deps, answer);

  const call = async (host: PeerId, request: PinRequest, { signal }: Abortable): Promise<PinAnswer> => {
    if (host === network.peerId) return await answer(request, { peer: host, isTrusted: true }, { signal });
    await network.dial(host, findMember(host)?.addresses ?? [], { signal });
    const options = { signal, maxBytes: MAX_ANSWER_BYTES };
    return pinAnswer.decode(await network.call(host, CALL_NAME, pinRequest.encode(request), options));
  };
  const requestPins: RequestPins = async (host, request, { signal }) => {
    const { add = [], remove = [], isListing = false, waitMs = 0 } = request;
    const rest = { add: add.slice(MAX_NAMED_PINS), remove: remove.slice(MAX_NAMED_PINS), isListing, waitMs };
    const hasRest = rest.add.length + rest.remove.length > 0;
    const lists = { add: add.slice(0, MAX_NAMED_PINS), remove: remove.slice(0, MAX_NAMED_PINS) };
    const part = hasRest ? { ...lists, isListing: false, waitMs: 0 } : { ...lists, isListing, waitMs };
    const first = await within(clock, ANSWER_MS + part.waitMs, signal, (options) => call(host, part, options));
    if (!hasRest) return first;
    const { pins } = await requestPins(host, rest, { signal });
    return { ...first, pins: [...first.pins, ...pins] };
  };
  return requestPins;
}

function serveCalls({ network, trustsPeer, clock }: PinCallsDeps, answer: AnswerPinRequest): void {
  const admits = createRequestLimit(clock, REQUEST_LIMIT);
  const charge = (peer: PeerId, cost: number): void => {
    for (let charged = 0; charged < cost; charged += 1)
      if (!admits(peer)) throw new SwarmError('SWARM_REFUSED', 'too many requests. Try again later');
  };
  network.handle(CALL_NAME, { maxRequestBytes: MAX_REQUEST_BYTES }, async ({ peer, bytes, signal }) => {
    const isTrusted = trustsPeer(peer);
    if (!isTrusted) charge(peer, 1);
    const request = pinRequest.decode(bytes);
    if (!isTrusted) charge(peer, request.add.length + request.remove.length);
    const from = { peer, isTrusted };
    const { pins, ...capacity } = await answer(request, from, { signal });
    return pinAnswer.encode({ pins: pins.slice(0, MAX_LISTED_PINS).map(withShortReason), ...capacity });
  });
}

/** Replaces control characters in the reason with spaces, and truncates it at a character boundary. */
function withShortReason(status: PinStatus): PinStatus {
  const line = status.reason.replace(/\p{Cc}/gu, ' ').toWellFormed();
  const { read } = new TextEncoder().encodeInto(line, new Uint8Array(MAX_REASON_BYTES));
  return { ...status, reason: line.slice(0, read) };
}
