/** Calls with which a host asks the trusted seeders about a guest view that it has read. */
import { digestHex, imageKeyOf, imageSecret } from '@quarry/content';
import type { ImageRecord, PeerId } from '@quarry/content';
import type { Network } from '@quarry/network';
import { createRequestLimit, SwarmError } from '@quarry/network/messages';
import type { Clock, AbortOptions } from '@quarry/runtime';
import { machineOf } from '@quarry/tracker';
import type { TrackerClient } from '@quarry/tracker';
import { replicaDecision, keepViewRequest } from './peer-call-messages.ts';
import type { KeepViewRequest, ViewClaim } from './peer-call-messages.ts';

export interface GuestViewHandlers {
  /** Resolves to whether this host keeps all chunks of the view for the caller. */
  readonly onKeepView: (request: KeepViewRequest, from: { peer: PeerId; machine: string }) => Promise<boolean>;
}

export interface GuestViewCalls {
  keepView(seeder: PeerId, request: KeepViewRequest, abortOptions?: AbortOptions): Promise<boolean>;
}

/** Limit on the requests of one peer. A host renews up to 64 references, each four times a minute. */
const REQUEST_LIMIT = { burst: 512, perSecond: 8 };
const MAX_SMALL_BYTES = 1024;

/** Only a host that has read the record can compute the token. Send it to trusted seeders only. */
export function claimOf(record: ImageRecord): ViewClaim {
  const key = imageKeyOf(record);
  const token = digestHex(Buffer.concat([Buffer.from(record.manifest), key ? imageSecret(key) : new Uint8Array()]));
  return { ref: record.ref, token };
}

export function createGuestViewCalls(
  deps: {
    readonly network: Pick<Network, 'handle'>;
    readonly client: Pick<TrackerClient, 'members'>;
    readonly clock: Clock;
  },
  call: Network['call'],
  handlers: GuestViewHandlers,
): GuestViewCalls {
  const { network, client } = deps;
  const admits = createRequestLimit(deps.clock, REQUEST_LIMIT);
  const admit = (peer: PeerId): { peer: PeerId; machine: string } => {
    const member = client.members().get(peer);
    if (!member) throw new SwarmError('SWARM_REFUSED', 'only members can ask for guest views. Try again later');
    if (!admits(peer)) throw new SwarmError('SWARM_REFUSED', 'too many requests. Try again later');
    return { peer, machine: machineOf(member) };
  };
  network.handle('keep-view', { maxRequestBytes: MAX_SMALL_BYTES }, async ({ peer, bytes }) => {
    const from = admit(peer);
    const isAccepted = await handlers.onKeepView(keepViewRequest.decode(bytes), from);
    return replicaDecision.encode({ isAccepted, reason: '' });
  });
  return {
    async keepView(seeder, request, { signal } = {}) {
      const options = { signal, maxBytes: MAX_SMALL_BYTES };
      return replicaDecision.decode(await call(seeder, 'keep-view', keepViewRequest.encode(request), options))
        .isAccepted;
    },
  };
}
