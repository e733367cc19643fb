/**
 * Calls between daemons. Each call connects to the member if necessary, and rejects with the same errors as
 * `Network.call`.
 */
import type { PeerId } from '@quarry/content';
import type { CallHandler, Network } from '@quarry/network';
import { createRequestLimit, SwarmError } from '@quarry/network/messages';
import type { Abortable, Clock, AbortOptions } from '@quarry/runtime';
import type { TrackerClient } from '@quarry/tracker';
import { MAX_QUERY_BYTES, MAX_REPORT_BYTES, MAX_REPORT_NAME_BYTES, reportRequest } from './peer-call-messages.ts';

export interface PeerCalls {
  /** Sets or replaces handlers. This host refuses a call until its handler is set. */
  handle(handlers: Partial<PeerHandlers>): void;
  /**
   * Requests a report from a member. The result is unvalidated JSON of at most 1 MiB. Rejects with SWARM_REFUSED if the
   * member does not trust this host or has no such report, and with SWARM_BAD_MESSAGE if the JSON is invalid.
   */
  requestReport(peer: PeerId, report: string, query: unknown, abortOptions?: AbortOptions): Promise<unknown>;
  /** Forwards an operator's request to a member's daemon. */
  callMember(peer: PeerId, bytes: Uint8Array, abortOptions?: AbortOptions): Promise<Uint8Array>;
}

export interface PeerHandlers {
  /**
   * Returns a report about this host as a JSON value, or undefined if there is no such report or the peer is not
   * allowed to see it. If the handler rejects, the reason is not disclosed to the peer.
   */
  readonly onReport: (report: string, query: unknown, from: { readonly peer: PeerId } & Abortable) => Promise<unknown>;
  /** Validates and handles an operator's request. If the handler rejects, the peer receives SWARM_UNREACHABLE. */
  readonly onMemberRequest: CallHandler;
}

export interface PeerCallsDeps {
  readonly network: Pick<Network, 'dial' | 'call' | 'handle'>;
  readonly client: Pick<TrackerClient, 'members'>;
  readonly clock: Clock;
}

/** Maximum size of an operator's request or its response. */
const MAX_CONTROL_BYTES = 65_536;
/** Per-peer rate limit for operator requests, set higher than a person can type. */
const CONTROL_LIMIT = { burst: 32, perSecond: 4 };

const noHandlers: PeerHandlers = {
  onReport: async () => undefined,
  onMemberRequest: () => Promise.reject(new SwarmError('SWARM_REFUSED', 'this host does not accept commands')),
};

export function createPeerCalls(deps: PeerCallsDeps): PeerCalls {
  const { network, client } = deps;
  const handlers = { ...noHandlers };
  const call: Network['call'] = async (peer, name, request, options) => {
    await network.dial(peer, client.members().get(peer)?.addresses ?? [], options);
    return await network.call(peer, name, request, options);
  };

  network.handle('report', { maxRequestBytes: 2 * MAX_QUERY_BYTES }, async ({ peer, bytes, signal }) => {
    const { report, query } = reportRequest.decode(bytes);
    const value = await handlers.onReport(report, decodeJson(query), { peer, signal });
    if (value === undefined) throw new SwarmError('SWARM_REFUSED', `the report ${report} is not available to ${peer}`);
    return encodeJson(value, MAX_REPORT_BYTES, `the report ${report}`);
  });
  const admits = createRequestLimit(deps.clock, CONTROL_LIMIT);
  network.handle('control', { maxRequestBytes: MAX_CONTROL_BYTES }, async (request) => {
    if (!admits(request.peer)) throw new SwarmError('SWARM_REFUSED', 'too many requests. Try again later');
    return await handlers.onMemberRequest(request);
  });
  return {
    handle: (chosen) => void Object.assign(handlers, chosen),
    async requestReport(peer, report, query, { signal } = {}) {
      if (report === '' || Buffer.byteLength(report) > MAX_REPORT_NAME_BYTES)
        throw new TypeError(`a report name must be 1 to ${MAX_REPORT_NAME_BYTES} bytes long`);
      const request = reportRequest.encode({ report, query: encodeJson(query, MAX_QUERY_BYTES, 'the query') });
      return decodeJson(await call(peer, 'report', request, { signal, maxBytes: MAX_REPORT_BYTES }));
    },
    callMember: (peer, bytes, { signal } = {}) => call(peer, 'control', bytes, { signal, maxBytes: MAX_CONTROL_BYTES }),
  };
}

function encodeJson(value: unknown, maxBytes: number, what: string): Uint8Array {
  const text: unknown = JSON.stringify(value);
  if (typeof text !== 'string') throw new TypeError(`${what} cannot be serialized as JSON`);
  const bytes = Buffer.from(text);
  if (bytes.length > maxBytes)
    throw new RangeError(`${what} is ${bytes.length} bytes long, which exceeds the limit of ${maxBytes}`);
  return bytes;
}

function decodeJson(bytes: Uint8Array): unknown {
  try {
    return JSON.parse(new TextDecoder('utf-8', { fatal: true }).decode(bytes));
  } catch (cause) {
    throw new SwarmError('SWARM_BAD_MESSAGE', 'the peer sent invalid JSON', { cause });
  }
}
