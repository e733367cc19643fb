import { noise } from '@chainsafe/libp2p-noise';
import type { NoiseComponents, NoiseExtensions } from '@chainsafe/libp2p-noise';
import type { ConnectionEncrypter, MessageStream, MultiaddrConnection, PeerId } from '@libp2p/interface';
import { isMultiaddr } from '@multiformats/multiaddr';
import { errorCode, setRecent } from '@quarry/runtime';
import type { Clock } from '@quarry/runtime';
import { hostOfAddress } from './addresses.ts';
import { openCertificate } from './certificate.ts';
import type { Certificate } from './certificate.ts';
import type { Credentials } from './credentials.ts';
import { openHandshakeFrames } from './handshake-frames.ts';

/**
 * Restricts connections to hosts that have a certificate. As usual in libp2p, Noise XX authenticates both identities.
 * The dialer then sends its certificate and the listener responds with its own, so an unauthenticated peer learns only
 * the listener's peer ID.
 *
 * The Noise prologue is the cluster's public key. It is not secret, but it lets both sides detect and report a host
 * that belongs to a different cluster.
 */

/** libp2p preserves only the message of a handshake error, so callers identify the error by this text. */
export const otherClusterMessage = 'the handshake does not match this cluster';

/**
 * A third Noise XX handshake message with all encrypted fields (the key and two authentication tags) set to zero. A
 * dialer from a different cluster sends it before disconnecting, so that the listener can distinguish a cluster
 * mismatch from a dropped connection.
 */
const OTHER_KEY_MESSAGE = Uint8Array.of(0, 64, ...new Uint8Array(64));

export interface ClusterNoiseDeps extends Pick<Credentials, 'certificate' | 'cluster'> {
  /** Called with a peer's verified certificate before its connection opens. */
  readonly onCertificate: (certificate: Certificate) => void;
  /** Called with the address of a host that tried to connect without a certificate for this cluster. */
  readonly onRejectedHost: (host: string) => void;
  /**
   * Called before each outbound handshake. Needed because the connection gater only sees dials to an address with a
   * peer ID.
   */
  readonly onDial?: (connection: MultiaddrConnection) => void;
}

export function clusterNoise(
  deps: ClusterNoiseDeps,
): (components: NoiseComponents) => ConnectionEncrypter<NoiseExtensions> {
  const { certificate, cluster, onRejectedHost } = deps;
  const create = noise({ prologueBytes: cluster });
  const admit = (peer: PeerId, bytes: Uint8Array): boolean => {
    const presented = openCertificate(bytes, cluster);
    if (presented?.peer !== peer.toString()) return false;
    deps.onCertificate(presented);
    return true;
  };
  return (components) => {
    const plain = create(components);
    return {
      protocol: plain.protocol,
      async secureOutbound(socket, options) {
        deps.onDial?.(socket as MessageStream as MultiaddrConnection);
        const secured = await plain.secureOutbound(socket, options).catch(async (error: unknown) => {
          if (!isRefusal(error)) throw error;
          if (socket.status === 'open') socket.send(OTHER_KEY_MESSAGE);
          await closed(socket, options?.signal);
          throw new Error(otherClusterMessage, { cause: error });
        });
        const frames = openHandshakeFrames(secured.connection, options);
        await frames.write(certificate.encoded);
        if (!admit(secured.remotePeer, await frames.read())) throw new Error(otherClusterMessage);
        frames.release();
        return secured;
      },
      async secureInbound(socket, options) {
        const secured = await plain.secureInbound(socket, options).catch((error: unknown) => {
          if (isRefusal(error)) onRejectedHost(remoteHost(socket));
          throw error;
        });
        const frames = openHandshakeFrames(secured.connection, options);
        if (!admit(secured.remotePeer, await frames.read())) {
          onRejectedHost(remoteHost(socket));
          throw new Error(otherClusterMessage);
        }
        await frames.write(certificate.encoded);
        frames.release();
        return secured;
      },
    };
  };
}

/** Returns whether the error means that Noise could not authenticate a handshake message. */
function isRefusal(error: unknown): boolean {
  return errorCode(error) === 'ERR_INVALID_CRYPTO_EXCHANGE';
}

/** Resolves when the remote side closes the connection or the signal is aborted. */
export function closed(connection: MessageStream, signal: AbortSignal | undefined): Promise<void> {
  return new Promise((resolve) => {
    if (connection.status !== 'open' || signal?.aborted) return resolve();
    connection.addEventListener('close', () => resolve(), { once: true });
    signal?.addEventListener('abort', () => resolve(), { once: true });
  });
}

export function remoteHost(connection: object): string {
  const address = 'remoteAddr' in connection ? connection.remoteAddr : undefined;
  return (isMultiaddr(address) && hostOfAddress(address)) || 'unknown';
}

/** A host that tried to connect without a certificate for this cluster. */
export interface RejectedHost {
  readonly host: string;
  readonly attempts: number;
  /** Time since the host's last attempt. */
  readonly agoMs: number;
}

/** Anyone can attempt to connect, so only the most recent hosts are tracked. */
const MAX_HOSTS = 32;

export function createRejectedHosts(clock: Clock) {
  const seen = new Map<string, { readonly attempts: number; readonly atMs: number }>();
  return {
    /** Records an attempt. Returns true if the host was not already tracked. */
    add(host: string): boolean {
      const attempts = (seen.get(host)?.attempts ?? 0) + 1;
      setRecent(seen, host, { attempts, atMs: clock.now() }, MAX_HOSTS);
      return attempts === 1;
    },
    /** Lists the tracked hosts, most recent first. */
    list: (): readonly RejectedHost[] =>
      [...seen].toReversed().map(([host, { attempts, atMs }]) => ({ host, attempts, agoMs: clock.now() - atMs })),
  };
}
