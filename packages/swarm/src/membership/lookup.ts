import type { PeerId } from '@quarry/content';
import type { Network } from '../ports/network.ts';
import { SwarmError, isBadMessage } from '../swarm-error.ts';
import type { Role } from '../scheduler/fetch-events.ts';
import { withDeadline } from '../network/deadlines.ts';
import type { BaseDeps, Scope } from '../scope.ts';

/**
 * The parts that searches for records, manifests and descriptors use: the peers, and the way to punish invalid answers.
 */
export interface LookupDeps extends BaseDeps {
  readonly ready: () => ReadonlyMap<PeerId, Role>;
  readonly connect: (peer: PeerId, waiting: { readonly signal: AbortSignal }) => Promise<void>;
  readonly ban: (peer: PeerId, reason: string) => void;
}

export interface LookupRequest {
  readonly protocol: string;
  readonly bytes: Uint8Array;
  readonly maxBytes: number;
  readonly timeoutMs: number;
  /** Milliseconds. The request ends earlier when no byte of it moves for this time. */
  readonly idleTimeoutMs?: number | undefined;
  readonly signal?: AbortSignal | undefined;
}

/** Sends a request to a member, and connects to it if necessary. Rejects like Network.request and Network.dial. */
export async function requestFrom(
  { network, connect }: Pick<LookupDeps, 'connect'> & { readonly network: Pick<Network, 'peers' | 'request'> },
  peer: PeerId,
  protocol: string,
  bytes: Uint8Array,
  options: { readonly signal: AbortSignal; readonly maxBytes: number },
): Promise<Uint8Array> {
  if (!network.peers().includes(peer)) await connect(peer, options);
  return await network.request(peer, protocol, bytes, options);
}

/**
 * Sends one question to one peer. Undefined if it does not answer, or not in time; only the caller's signal rejects.
 * `read` throws for an invalid answer, which bans the peer.
 */
export async function askPeer<T>(
  deps: LookupDeps,
  peer: PeerId,
  request: LookupRequest,
  read: (bytes: Uint8Array) => T,
): Promise<T | undefined> {
  const { clock, network, logger } = deps;
  const { protocol, maxBytes, idleTimeoutMs } = request;
  let bytes: Uint8Array;
  try {
    bytes = await withDeadline(clock, deadlineOf(request), (signal) =>
      network.request(peer, protocol, request.bytes, { signal, maxBytes, idleTimeoutMs }),
    );
  } catch (error) {
    request.signal?.throwIfAborted();
    if (error instanceof SwarmError && error.code === 'SWARM_TOO_LARGE') deps.ban(peer, error.message);
    logger.debug('no answer', { peer, protocol, error: String(error) });
    return undefined;
  }
  try {
    return read(bytes);
  } catch (error) {
    deps.ban(peer, error instanceof Error ? error.message : String(error));
    return undefined;
  }
}

export function peersOf(deps: Pick<LookupDeps, 'ready'>, role: Role): PeerId[] {
  return [...deps.ready()].filter(([, other]) => other === role).map(([peer]) => peer);
}

/** Whether the peer is connected, or could be within the time. The caller's signal alone rejects. */
export async function isReachable(
  deps: LookupDeps,
  peer: PeerId,
  waiting: Pick<LookupRequest, 'timeoutMs' | 'signal'>,
): Promise<boolean> {
  if (deps.ready().has(peer)) return true;
  try {
    await withDeadline(deps.clock, deadlineOf(waiting), (signal) => deps.connect(peer, { signal }));
    return true;
  } catch {
    waiting.signal?.throwIfAborted();
    return false;
  }
}

function deadlineOf({ timeoutMs, signal }: Pick<LookupRequest, 'timeoutMs' | 'signal'>) {
  return { ms: timeoutMs, signal, late: () => new Error('late') };
}

/** The first result that is not undefined; undefined when there is none. Rejects if one of them does before. */
export async function firstOf<T>(results: readonly Promise<T | undefined>[]): Promise<T | undefined> {
  return await new Promise((resolve, reject) => {
    const settled = results.map((result) => result.then((value) => value !== undefined && resolve(value)));
    Promise.all(settled).then(() => resolve(undefined), reject);
  });
}

/** The limits of a search among peers. */
export interface LookupWaiting {
  /** Timeout for each peer. */
  readonly timeoutMs: number;
  readonly signal: AbortSignal;
}

/** Runs a search, and cancels its remaining requests when it has a result. */
export async function cancellingRest<T>(
  waiting: LookupWaiting,
  search: (waiting: LookupWaiting) => Promise<T>,
): Promise<T> {
  const done = new AbortController();
  try {
    return await search({ timeoutMs: waiting.timeoutMs, signal: AbortSignal.any([waiting.signal, done.signal]) });
  } finally {
    done.abort(new Error('the search has ended'));
  }
}

/** Decodes an answer. Bans the peer and throws if the answer is invalid. */
export function decodeOrBan<T>(
  { ban }: Pick<LookupDeps, 'ban'>,
  peer: PeerId,
  bytes: Uint8Array,
  decode: (bytes: Uint8Array) => T,
): T {
  try {
    return decode(bytes);
  } catch (error) {
    if (isBadMessage(error)) ban(peer, error.message);
    throw error;
  }
}

/** Time that a peer has to answer questions about members. */
export const ANSWER_TIMEOUT_MS = 5000;

/** Sends a question about members. Rejects like Network.request, and with SWARM_STALLED after `ANSWER_TIMEOUT_MS`. */
export function requestInTime(
  { network, clock, closing }: Scope,
  peer: PeerId,
  { protocol, bytes, maxBytes }: Pick<LookupRequest, 'protocol' | 'bytes' | 'maxBytes'>,
): Promise<Uint8Array> {
  const late = () => new SwarmError('SWARM_STALLED', `no answer within ${ANSWER_TIMEOUT_MS} ms`, { canRetry: true });
  return withDeadline(clock, { ms: ANSWER_TIMEOUT_MS, late, signal: closing }, (signal) =>
    network.request(peer, protocol, bytes, { signal, maxBytes }),
  );
}
