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
 * Only hosts with a certificate can connect. Noise XX proves both identities, as everywhere in libp2p. Then the caller
 * sends its certificate, and the listener answers with its own. So a stranger learns only the peer id of the listener.
 *
 * The prologue of Noise is the public half of the cluster key. That is no secret. It lets both sides recognize a host of
 * another cluster, and report that.
 */

/** libp2p keeps only the message of an error during the handshake, so callers recognize the error by this text. */
export const otherClusterMessage = 'the handshake does not fit this cluster';

/**
 * The third message of a handshake, with zeros in place of everything encrypted (Noise XX: key, two authentication
 * tags). A dialler of another cluster sends it before it hangs up. Without it the listener could not tell such a
 * dialler from one whose connection broke.
 */
const OTHER_KEY_MESSAGE = Uint8Array.of(0, 64, ...new Uint8Array(64));

export interface ClusterNoiseDeps extends Pick<Credentials, 'certificate' | 'cluster'> {
  /** Called with the verified certificate of a peer, before its connection opens. */
  readonly onCertificate: (certificate: Certificate) => void;
  /** Called with the address of a host that tried to connect without a certificate of this cluster. */
  readonly onStranger: (host: string) => void;
  /** Called before an outgoing handshake. The connection gater sees it only if its address names a peer. */
  readonly onDial?: (connection: MultiaddrConnection) => void;
}

export function clusterNoise(
  deps: ClusterNoiseDeps,
): (components: NoiseComponents) => ConnectionEncrypter<NoiseExtensions> {
  const { certificate, cluster, onStranger } = deps;
  const create = noise({ prologueBytes: cluster });
  const admit = (peer: PeerId, bytes: Uint8Array): boolean => {
    const shown = openCertificate(bytes, cluster);
    if (shown?.peer !== peer.toString()) return false;
    deps.onCertificate(shown);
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
          if (isRefusal(error)) onStranger(remoteHost(socket));
          throw error;
        });
        const frames = openHandshakeFrames(secured.connection, options);
        if (!admit(secured.remotePeer, await frames.read())) {
          onStranger(remoteHost(socket));
          throw new Error(otherClusterMessage);
        }
        await frames.write(certificate.encoded);
        frames.release();
        return secured;
      },
    };
  };
}

/** Whether Noise failed to authenticate a message of the handshake. */
function isRefusal(error: unknown): boolean {
  return errorCode(error) === 'ERR_INVALID_CRYPTO_EXCHANGE';
}

/** Resolves when the other side has closed the connection, or the signal aborts. */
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

/** A host that tried to connect without a certificate of this cluster. */
export interface Stranger {
  readonly host: string;
  readonly attempts: number;
  /** Time since its last attempt. */
  readonly agoMs: number;
}

/** Any host can try to connect, so only the latest ones are remembered. */
const MAX_HOSTS = 32;

export function createStrangers(clock: Clock) {
  const seen = new Map<string, { readonly attempts: number; readonly atMs: number }>();
  return {
    /** Returns whether this is the first attempt of the host that is remembered. */
    add(host: string): boolean {
      const attempts = (seen.get(host)?.attempts ?? 0) + 1;
      setRecent(seen, host, { attempts, atMs: clock.now() }, MAX_HOSTS);
      return attempts === 1;
    },
    /** The latest one first. */
    list: (): readonly Stranger[] =>
      [...seen].toReversed().map(([host, { attempts, atMs }]) => ({ host, attempts, agoMs: clock.now() - atMs })),
  };
}
