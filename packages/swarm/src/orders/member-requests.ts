import type { Clock } from '@quarry/runtime';
import { createRequestLimit } from '../network/request-limit.ts';
import type { Network, PeerId } from '../ports/network.ts';
import { protocolLimits } from '../protocol/protocol-limits.ts';
import { protocols } from '../protocol/protocol-names.ts';
import { SwarmError } from '../swarm-error.ts';
import { decodeView, decodeViewAsk, encodeView, encodeViewAsk, MAX_VIEW_ASK_BYTES } from '../protocol/view-message.ts';
import { requestFrom } from '../membership/lookup.ts';

/** Carries requests of operators to other nodes. The daemon defines their content. */
export interface MemberRequests {
  start(): void;
  stop(): void;
  ask(peer: PeerId, bytes: Uint8Array, waiting: { readonly signal: AbortSignal }): Promise<Uint8Array>;
}

/** Checks and answers a request. If it throws, the caller receives SWARM_UNREACHABLE without the message. */
export type OnMemberRequest = (request: {
  readonly peer: PeerId;
  readonly bytes: Uint8Array;
  readonly signal: AbortSignal;
}) => Promise<Uint8Array>;

/** More than a person can type. */
const BOUNDS = { burst: 32, perSecond: 4 };

export function createMemberRequests(
  deps: {
    readonly network: Network;
    readonly clock: Clock;
    readonly connect: (peer: PeerId, waiting: { readonly signal: AbortSignal }) => Promise<void>;
  },
  handlers: { readonly onMemberRequest: OnMemberRequest | undefined },
): MemberRequests {
  const { network } = deps;
  const { maxControlBytes } = protocolLimits;
  const admits = createRequestLimit(deps.clock, BOUNDS);
  let stop = (): void => {};
  return {
    start() {
      const { onMemberRequest } = handlers;
      if (!onMemberRequest) return;
      stop = network.handle(protocols.control, { maxRequestBytes: maxControlBytes }, async (request) => {
        if (!admits(request.peer)) throw new SwarmError('SWARM_REFUSED', 'too many requests. Try again later');
        return await onMemberRequest(request);
      });
    },
    stop: () => stop(),
    async ask(peer, bytes, { signal }) {
      return await requestFrom(deps, peer, protocols.control, bytes, { signal, maxBytes: maxControlBytes });
    },
  };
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

/** Exchanges information for operators with other members. */
export interface Views {
  start(): void;
  stop(): void;
  /** @throws SwarmError SWARM_REFUSED, SWARM_BAD_MESSAGE, and those of Network.request */
  ask(peer: PeerId, view: string, query: unknown, waiting: { readonly signal: AbortSignal }): Promise<unknown>;
}

export function createViews(
  deps: {
    readonly network: Network;
    readonly connect: (peer: PeerId, waiting: { readonly signal: AbortSignal }) => Promise<void>;
  },
  options: ViewsOptions,
): Views {
  const { network } = deps;
  let stop = (): void => {};
  return {
    start() {
      stop = network.handle(protocols.view, { maxRequestBytes: MAX_VIEW_ASK_BYTES }, async (request) => {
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
    },
    stop: () => stop(),
    async ask(peer, view, query, { signal }) {
      const bytes = encodeViewAsk({ view, query });
      const { maxViewBytes: maxBytes } = protocolLimits;
      return decodeView(await requestFrom(deps, peer, protocols.view, bytes, { signal, maxBytes }));
    },
  };
}
