/**
 * The join protocol, in which a new host exchanges a ticket for a certificate. It is registered with libp2p as a second
 * connection encrypter on the same port: Noise authenticates both identities, then each side sends one message. Both
 * sides then deliberately fail the upgrade, so a host without a certificate never gets a connection on which it could
 * open a stream.
 */
import { noise } from '@chainsafe/libp2p-noise';
import type { NoiseComponents } from '@chainsafe/libp2p-noise';
import type { ConnectionEncrypter } from '@libp2p/interface';
import { tcp } from '@libp2p/tcp';
import { yamux } from '@libp2p/yamux';
import { createLibp2p } from 'libp2p';
import type { Clock, AbortOptions } from '@quarry/runtime';
import { parseAddress, peerIdOf } from './addresses.ts';
import type { Role } from './certificate.ts';
import { closed, remoteHost } from './cluster-noise.ts';
import { withDeadline } from './deadlines.ts';
import { dialError } from './dialer.ts';
import { openHandshakeFrames } from './handshake-frames.ts';
import type { Identity } from './identity.ts';
import { joinAnswer, joinRequest } from './join-messages.ts';
import type { JoinAnswer, JoinHandler, JoinRefusal, JoinRequest } from './join-messages.ts';
import { roleOfTicket } from './join-tickets.ts';
import type { JoinToken } from './join-token.ts';
import { SwarmError } from './swarm-error.ts';

type Encrypter = (components: NoiseComponents) => ConnectionEncrypter;

const PROTOCOL = '/quarry/join/2';
const joinNoise = noise({ prologueBytes: Buffer.from(PROTOCOL) });
const fail = (): Promise<never> => Promise.reject(new Error('this connection can only be used to join the cluster'));
const newToken = (role: Role): string =>
  `Run "quarry join --show${role === 'seeder' ? ' --seeder' : ''}" on the seeder to get a new one`;
const refusals: Readonly<Record<JoinRefusal, (name: string, role: Role) => string>> = {
  expired: (_name, role) => `the join token has expired. ${newToken(role)}`,
  revoked: (_name, role) => `the join token was revoked by an operator or by a later ban. ${newToken(role)}`,
  used: (_name, role) =>
    `the join token has already been used. Check in "quarry audit" on the seeder which host received the cluster key. ${newToken(role)}`,
  banned: () =>
    'this host is banned. Run "quarry ban" on the seeder to see why. Lift the ban there, or add --force to join with a new identity',
  removed: () =>
    'an operator removed this host or approved another host with the same name. Add --force to join with a new identity',
  'name-taken': (name) =>
    `a connected host already has the name ${JSON.stringify(name)}. If it is this host's own node, stop the node first. Otherwise, give this host a different name`,
  'too-many': () =>
    'the seeder has issued too many certificates. Run "quarry hosts" on the seeder, approve or remove the waiting hosts, and try again later',
};

/** The seeder's side of the join protocol. The limits on incomplete handshakes apply to the entire exchange. */
export function serveJoins(findHandler: () => JoinHandler | undefined): Encrypter {
  return (components) => {
    const plain = joinNoise(components);
    return {
      protocol: PROTOCOL,
      secureOutbound: fail,
      async secureInbound(socket, options) {
        const handler = findHandler();
        if (!handler) return await fail();
        const { connection, remotePeer } = await plain.secureInbound(socket, options);
        if (remotePeer.type !== 'Ed25519') return await fail();
        const frames = openHandshakeFrames(connection, options);
        const request = joinRequest.decode(await frames.read());
        const answer = await handler({ ...request, peer: peerIdOf(remotePeer), address: remoteHost(socket) });
        await frames.write(joinAnswer.encode(answer));
        await closed(socket, options?.signal);
        return await fail();
      },
    };
  };
}

/**
 * Presents a ticket to the seeder, and resolves to the response if the ticket is accepted. The addresses end in the
 * seeder's peer ID, so no other host sees the ticket. Rejects with SWARM_BAD_IDENTITY and `details.verdict` if the
 * seeder refuses, or with the usual dial errors.
 */
export async function redeemTicket(
  { addresses, ticket }: Pick<JoinToken, 'addresses' | 'ticket'>,
  { identity, name, zone }: Omit<JoinRequest, 'ticket'> & { readonly identity: Identity },
  { clock, timeoutMs, signal }: AbortOptions & { readonly clock: Clock; readonly timeoutMs: number },
): Promise<JoinAnswer> {
  const timeoutError = (): Error => new Error(`no response within ${timeoutMs} ms`);
  const done = new AbortController();
  const requestAll = (ending: AbortSignal): Promise<JoinAnswer> => {
    const options = { identity, signal: AbortSignal.any([ending, done.signal]) };
    return Promise.any(addresses.map((address) => requestAt(address, { ticket, name, zone }, options)));
  };
  const answer = await withDeadline(clock, { ms: timeoutMs, timeoutError, signal }, requestAll)
    .catch((error: unknown) => {
      throw signal?.aborted ? signal.reason : dialError(error, addresses.join(', '));
    })
    .finally(() => done.abort());
  const { verdict } = answer;
  if (verdict === 'accepted') return answer;
  throw new SwarmError('SWARM_BAD_IDENTITY', refusals[verdict](name, roleOfTicket(ticket)), { details: { verdict } });
}

async function requestAt(
  address: string,
  request: JoinRequest,
  { identity, signal }: { readonly identity: Identity; readonly signal: AbortSignal },
): Promise<JoinAnswer> {
  let answer: JoinAnswer | undefined;
  const encrypter: Encrypter = (components) => ({
    protocol: PROTOCOL,
    secureInbound: fail,
    async secureOutbound(socket, options) {
      if (!options?.remotePeer) return await fail();
      const { connection } = await joinNoise(components).secureOutbound(socket, options);
      const frames = openHandshakeFrames(connection, options);
      await frames.write(joinRequest.encode(request));
      answer = joinAnswer.decode(await frames.read());
      return await fail();
    },
  });
  const node = await createLibp2p({
    privateKey: identity.privateKey,
    transports: [tcp()],
    connectionEncrypters: [encrypter],
    // The Noise handshake fails unless both sides offer the same multiplexer.
    streamMuxers: [yamux()],
  });
  try {
    await node.dial(parseAddress(address), { signal });
  } catch (error) {
    if (answer === undefined) throw error;
  } finally {
    await node.stop();
  }
  return answer ?? (await fail());
}
