/** The calls between daemons. Each one connects to the member if necessary, and rejects like `Network.call`. */
import { decodeImageKey, encodeImageKey } from '@quarry/content';
import type { ImageKey, ImageLocator, ImageRecord, PeerId } from '@quarry/content';
import type { CallHandler, Network } from '@quarry/network';
import { createRequestLimit, SwarmError } from '@quarry/network/messages';
import type { Abortable, Clock, Logger, AbortOptions } from '@quarry/runtime';
import { machineOf } from '@quarry/tracker';
import type { TrackerClient } from '@quarry/tracker';
import { createGuestViewCalls } from './guest-view-calls.ts';
import type { GuestViewCalls, GuestViewHandlers } from './guest-view-calls.ts';
import { createReplicaCalls, serveReplicaCalls } from './replica-calls.ts';
import type { ReplicaCalls, ReplicaHandlers } from './replica-calls.ts';
import { MAX_QUERY_BYTES, MAX_VIEW_BYTES, MAX_VIEW_NAME_BYTES, viewRequest } from './peer-call-messages.ts';
import { reportAnswer, reportMessage } from './peer-call-messages.ts';

export type { ReplicaAnswer, ReplicaRequest, ReplicaState } from './replica-calls.ts';

/** The Glance images on a host. Each list has at most `MAX_REPORTED` items. */
export interface ImageReport {
  readonly stored: readonly ImageKey[];
  /** Images that were deleted through the gateway of the host. */
  readonly deleted: readonly ImageKey[];
  /** Copies that the host keeps for others. It does not know their keys. */
  readonly sealed: readonly ImageLocator[];
}

export interface PeerCalls extends ReplicaCalls, GuestViewCalls {
  /** The seeder tombstones the images that Glance has deleted. Resolves to the sealed copies of such images. */
  reportImages(seeder: PeerId, report: ImageReport, abortOptions?: AbortOptions): Promise<readonly ImageLocator[]>;
  /** Sets or replaces handlers. Until then this host refuses the calls. */
  handle(handlers: Partial<PeerHandlers>): void;
  /**
   * Asks a member for information about itself: unverified JSON of at most 1 MiB. Rejects with SWARM_REFUSED if the
   * member does not trust this host or has no such view, and with SWARM_BAD_MESSAGE for invalid JSON.
   */
  requestView(peer: PeerId, view: string, query: unknown, abortOptions?: AbortOptions): Promise<unknown>;
  /** Sends an operator's request to the daemon of a member. */
  callMember(peer: PeerId, bytes: Uint8Array, abortOptions?: AbortOptions): Promise<Uint8Array>;
}

export interface PeerHandlers extends ReplicaHandlers, GuestViewHandlers {
  /** Answers `reportImages`. Undefined: this host cannot ask Glance, or not yet. */
  readonly onReport: (report: ImageReport, machine: string) => readonly ImageLocator[] | undefined;
  /**
   * Answers a request for information about this host with JSON. Undefined: there is no such view, or the peer may not
   * see it. If it rejects, the peer does not learn the reason.
   */
  readonly onView: (view: string, query: unknown, from: { readonly peer: PeerId } & Abortable) => Promise<unknown>;
  /** Checks and answers an operator's request. If it rejects, the peer receives SWARM_UNREACHABLE. */
  readonly onMemberRequest: CallHandler;
}

export interface PeerCallsDeps {
  readonly network: Pick<Network, 'dial' | 'call' | 'handle'>;
  readonly client: Pick<TrackerClient, 'members'>;
  readonly clock: Clock;
  readonly logger: Logger;
  /** Whether the image was deleted in the whole cluster. */
  readonly hasTombstone: (record: ImageRecord) => boolean;
}

/** Maximum size of an operator's request, and of its answer. */
const MAX_CONTROL_BYTES = 65_536;
/** Limit on requests of the operator of one peer. It is more than a person can type. */
const CONTROL_LIMIT = { burst: 32, perSecond: 4 };

const MAX_REPORT_BYTES = 512 * 1024;
/** Limit on the reports of one peer. A host with 65,536 images sends 64 at once, every minute. */
const REPORT_LIMIT = { burst: 128, perSecond: 2 };

const noHandlers: PeerHandlers = {
  onReport: () => undefined,
  onReplicate: () => ({ kind: 'refused', reason: 'this host stores no images for others' }),
  replicaState: () => undefined,
  onRelease: () => false,
  onRehearse: () => ({ kind: 'refused', reason: 'this host does not rehearse' }),
  rehearsalState: async () => ({ downloads: [], isRestored: false, peerBytes: 0, storeBytes: 0 }),
  onKeepView: async () => false,
  onView: async () => undefined,
  onMemberRequest: () => Promise.reject(new SwarmError('SWARM_REFUSED', 'this host takes no commands')),
};

export function createPeerCalls(deps: PeerCallsDeps): PeerCalls {
  const { network, client } = deps;
  const handlers = { ...noHandlers };
  const call: Network['call'] = async (peer, name, request, options) => {
    await network.dial(peer, client.members().get(peer)?.addresses ?? [], options);
    return await network.call(peer, name, request, options);
  };

  serveReplicaCalls(deps, handlers);
  network.handle('view', { maxRequestBytes: 2 * MAX_QUERY_BYTES }, async ({ peer, bytes, signal }) => {
    const { view, query } = viewRequest.decode(bytes);
    const value = await handlers.onView(view, decodeJson(query), { peer, signal });
    if (value === undefined) throw new SwarmError('SWARM_REFUSED', `no view ${view} for ${peer}`);
    return encodeJson(value, MAX_VIEW_BYTES, `the view ${view}`);
  });
  const admits = createRequestLimit(deps.clock, CONTROL_LIMIT);
  network.handle('control', { maxRequestBytes: MAX_CONTROL_BYTES }, async (request) => {
    if (!admits(request.peer)) throw new SwarmError('SWARM_REFUSED', 'too many requests. Try again later');
    return await handlers.onMemberRequest(request);
  });
  const admitsReport = createRequestLimit(deps.clock, REPORT_LIMIT);
  network.handle('report-images', { maxRequestBytes: MAX_REPORT_BYTES }, async ({ peer, bytes }) => {
    const member = client.members().get(peer);
    if (!member) throw new SwarmError('SWARM_REFUSED', 'only members can report images. Try again later');
    if (!admitsReport(peer)) throw new SwarmError('SWARM_REFUSED', 'too many requests. Try again later');
    const { held: stored, deleted, sealed } = reportMessage.decode(bytes);
    const report = { stored: stored.map(decodeImageKey), deleted: deleted.map(decodeImageKey), sealed };
    const deletedCopies = handlers.onReport(report, machineOf(member)); // a host can make any number of identities
    if (!deletedCopies) throw new SwarmError('SWARM_REFUSED', 'this host cannot ask Glance now');
    return reportAnswer.encode({ sealed: deletedCopies });
  });

  return {
    async reportImages(seeder, { stored, deleted, sealed }, { signal } = {}) {
      const bytes = reportMessage.encode({
        held: stored.map(encodeImageKey),
        deleted: deleted.map(encodeImageKey),
        sealed,
      });
      return reportAnswer.decode(await call(seeder, 'report-images', bytes, { signal, maxBytes: MAX_REPORT_BYTES }))
        .sealed;
    },
    handle: (chosen) => void Object.assign(handlers, chosen),
    ...createReplicaCalls(call),
    ...createGuestViewCalls(deps, call, handlers),
    async requestView(peer, view, query, { signal } = {}) {
      if (view === '' || Buffer.byteLength(view) > MAX_VIEW_NAME_BYTES)
        throw new TypeError(`the name of a view must have 1 to ${MAX_VIEW_NAME_BYTES} bytes`);
      const request = viewRequest.encode({ view, query: encodeJson(query, MAX_QUERY_BYTES, 'the query') });
      return decodeJson(await call(peer, 'view', request, { signal, maxBytes: MAX_VIEW_BYTES }));
    },
    callMember: (peer, bytes, { signal } = {}) => call(peer, 'control', bytes, { signal, maxBytes: MAX_CONTROL_BYTES }),
  };
}

function encodeJson(value: unknown, maxBytes: number, what: string): Uint8Array {
  const text: unknown = JSON.stringify(value);
  if (typeof text !== 'string') throw new TypeError(`${what} is not JSON`);
  const bytes = Buffer.from(text);
  if (bytes.length > maxBytes) throw new RangeError(`${what} has ${bytes.length} bytes, more than ${maxBytes}`);
  return bytes;
}

function decodeJson(bytes: Uint8Array): unknown {
  try {
    return JSON.parse(new TextDecoder('utf-8', { fatal: true }).decode(bytes));
  } catch (cause) {
    throw new SwarmError('SWARM_BAD_MESSAGE', 'the peer has sent invalid JSON', { cause });
  }
}
