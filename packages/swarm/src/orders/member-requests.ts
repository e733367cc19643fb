import type { PeerId } from '@quarry/content';
import { createRequestLimit } from '../peer-limits.ts';
import { protocolLimits, protocols } from '../protocol/protocols.ts';
import { SwarmError } from '../swarm-error.ts';
import {
  decodeView,
  decodeViewAsk,
  encodeView,
  encodeViewAsk,
  MAX_VIEW_ASK_BYTES,
} from '../protocol/operator-messages.ts';
import type { ViewAsk } from '../protocol/operator-messages.ts';
import { requestFrom } from '../membership/lookup.ts';
import type { LookupDeps } from '../membership/lookup.ts';
import type { Scope } from '../scope.ts';

/** Checks and answers a request. If it throws, the caller receives SWARM_UNREACHABLE without the message. */
export type OnMemberRequest = (request: {
  readonly peer: PeerId;
  readonly bytes: Uint8Array;
  readonly signal: AbortSignal;
}) => Promise<Uint8Array>;

/** More than a person can type. */
const BOUNDS = { burst: 32, perSecond: 4 };

/** Answers requests of operators of other nodes. The daemon defines their content. */
export function serveMemberRequests({ network, clock }: Scope, onMemberRequest: OnMemberRequest): void {
  const admits = createRequestLimit(clock, BOUNDS);
  network.handle(protocols.control, { maxRequestBytes: protocolLimits.maxControlBytes }, async (request) => {
    if (!admits(request.peer)) throw new SwarmError('SWARM_REFUSED', 'too many requests. Try again later');
    return await onMemberRequest(request);
  });
}

export function askMember(deps: LookupDeps, peer: PeerId, bytes: Uint8Array, signal: AbortSignal): Promise<Uint8Array> {
  return requestFrom(deps, peer, protocols.control, bytes, { signal, maxBytes: protocolLimits.maxControlBytes });
}

export interface ViewsOptions {
  /**
   * Answers a request for information about this node. Decides who may receive it, because it may contain image names
   * of projects. Resolves to JSON. Undefined: there is no such view, or the peer may not see it. If it rejects, the
   * peer does not learn the reason.
   */
  readonly onView: (
    view: string,
    query: unknown,
    from: { readonly peer: PeerId; readonly signal: AbortSignal },
  ) => Promise<unknown>;
}

/** Sends information for operators to other members. */
export function serveViews({ network }: Scope, options: ViewsOptions): void {
  network.handle(protocols.view, { maxRequestBytes: MAX_VIEW_ASK_BYTES }, async (request) => {
    const { peer, signal } = request;
    const { view, query } = decodeViewAsk(request.bytes);
    const value = await options.onView(view, query, { peer, signal });
    if (value === undefined)
      throw new SwarmError('SWARM_REFUSED', `no view ${JSON.stringify(view)} for ${peer}`, {
        details: { peer, view },
      });
    const answer = encodeView(value);
    if (!answer)
      throw new SwarmError('SWARM_TOO_LARGE', `the view ${JSON.stringify(view)} is too large to send`, {
        details: { view, maxBytes: protocolLimits.maxViewBytes },
      });
    return answer;
  });
}

/** @throws SwarmError SWARM_REFUSED, SWARM_BAD_MESSAGE, and those of Network.request */
export async function askView(deps: LookupDeps, peer: PeerId, ask: ViewAsk, signal: AbortSignal): Promise<unknown> {
  const { maxViewBytes: maxBytes } = protocolLimits;
  return decodeView(await requestFrom(deps, peer, protocols.view, encodeViewAsk(ask), { signal, maxBytes }));
}
