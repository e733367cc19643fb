/**
 * The client and server sides of the `leases` call, with which a host asks a seeder which images it is allowed to
 * retain.
 */
import { asImage, authorityOf, deriveImageSecret, isImageProof, isOfImage, makeImageProof } from '@quarry/content';
import { publicScope, type ImageKey, type ImageRecord, type Signer } from '@quarry/content';
import { isTrusted } from '@quarry/download';
import type { Network } from '@quarry/network';
import { createRequestLimit, SwarmError } from '@quarry/network/messages';
import { within } from '@quarry/runtime';
import type { Abortable, Clock } from '@quarry/runtime';
import type { LeaseHandler, LeaseVerdict } from '@quarry/seeder/watch';
import type { Member } from '@quarry/tracker';
import { leaseAnswer, leaseRequest, MAX_LEASES_PER_CALL } from './lease-messages.ts';

export interface LeaseCallsDeps {
  readonly network: Pick<Network, 'peerId' | 'dial' | 'call' | 'handle' | 'certificateOf'>;
  readonly clock: Clock;
}

export type SeederAddress = Pick<Member, 'peer' | 'addresses'>;

export interface LeasedImage {
  readonly key: ImageKey;
  /** Undefined if none of this cluster's seeders has signed the image. */
  readonly secret: Uint8Array | undefined;
  /** Set instead of `secret` for a public image: a signed record of the image or its raw image. */
  readonly publicRecord?: ImageRecord | undefined;
}

const CALL_NAME = 'leases';
const MAX_MESSAGE_BYTES = 256 * 1024;
const DIAL_MS = 5000;
/** Per-node call rate limit, because each image in a call costs the seeder one signature. */
const REQUEST_LIMIT = { burst: 64, perSecond: 2 };

/** Yields each image with the seeder's verdict. Rejects like `Network.call`, and also if the peer is not a seeder. */
export async function* requestLeases(
  { network, clock }: LeaseCallsDeps,
  { peer, addresses }: SeederAddress,
  images: readonly LeasedImage[],
  { signal }: Abortable,
): AsyncGenerator<readonly [LeasedImage, LeaseVerdict]> {
  if (peer !== network.peerId)
    await within(clock, DIAL_MS, signal, (options) => network.dial(peer, addresses, options));
  if (network.certificateOf(peer)?.role !== 'seeder')
    throw new SwarmError('SWARM_REFUSED', 'the peer does not have a seeder certificate');
  for (let first = 0; first < images.length; first += MAX_LEASES_PER_CALL) {
    const part = images.slice(first, first + MAX_LEASES_PER_CALL);
    const leases = part.map(({ key, secret, publicRecord }) => ({
      key,
      publicRecord,
      proof: secret ? makeImageProof(secret, network.peerId, peer) : new Uint8Array(),
    }));
    const options = { signal, maxBytes: MAX_MESSAGE_BYTES };
    const answer = leaseAnswer.decode(await network.call(peer, CALL_NAME, leaseRequest.encode({ leases }), options));
    for (const [index, image] of part.entries()) {
      const { verdict = 'unknown', isPurged } = answer.leases[index] ?? {};
      yield [image, isPurged ? 'purged' : verdict];
    }
  }
}

/**
 * Serves `leases` calls on this seeder for all hosts, including the seeder itself. After a seeder restart, all hosts
 * renew their leases at the same time. They poll while `awaitsListing`, because the first listing of Glance answers
 * nearly all of their requests without individual lookups.
 */
export function serveLeases(
  { network, signer, clock }: LeaseCallsDeps & { readonly signer: Signer },
  answer: LeaseHandler,
  awaitsListing: () => boolean,
): void {
  const admits = createRequestLimit(clock, REQUEST_LIMIT);
  network.handle(CALL_NAME, { maxRequestBytes: MAX_MESSAGE_BYTES }, async ({ peer, bytes, signal }) => {
    if (network.certificateOf(peer)?.role !== 'seeder' && !admits(peer))
      throw new SwarmError('SWARM_REFUSED', 'too many requests. Try again later');
    await clock.sleep(0, { signal }); // yield, so that renewing thousands of local leases does not block
    const wanted = leaseRequest.decode(bytes).leases;
    // Check no proofs yet, because their signatures would delay the listing.
    if (awaitsListing()) return leaseAnswer.encode({ leases: wanted.map(() => ({ verdict: 'pending' })) });
    const leases = [];
    for (const { key, proof, publicRecord } of wanted) {
      const isProven = !publicRecord && isImageProof(proof, await deriveImageSecret(signer, key), peer, network.peerId);
      const wasPublic = publicRecord !== undefined && provesPublic(signer, key, publicRecord);
      const verdict = answer(key, { isProven, publicRecord: wasPublic ? publicRecord : undefined });
      leases.push(verdict === 'purged' ? ({ verdict: 'unknown', isPurged: true } as const) : { verdict });
    }
    return leaseAnswer.encode({ leases });
  });
}

/** Decoding has already verified the record's signature. */
function provesPublic(signer: Signer, key: ImageKey, record: ImageRecord): boolean {
  const isOfCluster = isTrusted({ keys: [authorityOf(signer).publicKey] }, record);
  return isOfCluster && record.dedupScope === publicScope && asImage(record).ref === key.ref && isOfImage(key)(record);
}
