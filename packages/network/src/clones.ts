/**
 * Detects hosts that were cloned together with their identity.
 *
 * A host that has two connections with the same peer ID relays a stream between them. Each end sends a greeting with a
 * fresh nonce, then signs both greetings. If the other end's greeting is new to a host but is signed with that host's
 * own key, another running process holds the key.
 *
 * The relaying host cannot forge or replay this proof. A restart is not mistaken for a clone, because the old process
 * no longer responds.
 */
import type { Connection, Libp2p, Stream } from '@libp2p/interface';
import type { PeerId } from '@quarry/content';
import type { Clock, Random } from '@quarry/runtime';
import type { Certificate } from './certificate.ts';
import type { Traffic } from './frames.ts';
import type { Identity } from './identity.ts';
import type { MessageStream } from './network.ts';
import { withDeadline } from './deadlines.ts';
import { toMessageStream } from './streams.ts';

export const CLONE_PROTOCOL = '/quarry/clone/1';

export interface IdentityClone {
  /** Whether this host must give up the identity. True on exactly one of the two hosts. */
  readonly isThisHost: boolean;
}

interface CloneDeps {
  readonly node: Libp2p;
  readonly identity: Identity;
  readonly certificate: Pick<Certificate, 'role'>;
  readonly onClone?: ((clone: IdentityClone) => void) | undefined;
  readonly clock: Clock;
  readonly random: Random;
  readonly traffic: Traffic;
  readonly closing: AbortSignal;
}

const CONTEXT = Buffer.from('quarry clone check v1\0');
const NONCE_BYTES = 16;
const LIMITS = { maxMessageBytes: 64, maxQueuedBytes: 1024 };
const TIMEOUT_MS = 10_000;
/**
 * How many times the relaying host runs a check. It repeats the check because it does not see the result, and a check
 * can time out when many clones start at the same time.
 */
const ROUNDS = 3;
const PAUSE_MS = 15_000;

/** Starts checking other hosts' connections for duplicate identities. Returns the handler for `CLONE_PROTOCOL`. */
export function watchForClones(deps: CloneDeps): (peer: PeerId, stream: Stream, connection: Connection) => void {
  const { node, identity, clock, random } = deps;
  const compared = new WeakMap<Connection, Connection>();
  const compare = async (older: Connection, newer: Connection): Promise<void> => {
    for (let round = 0; round < ROUNDS && older.status === 'open' && newer.status === 'open'; round += 1) {
      await relayCheck(deps, older, newer);
      await clock.sleep(PAUSE_MS, { signal: deps.closing });
    }
  };
  // With several clones, each check makes one of them disconnect, which triggers a check of the next pair.
  for (const event of ['connection:open', 'connection:close'] as const)
    node.addEventListener(event, ({ detail }) => {
      const open = node.getConnections(detail.remotePeer).filter(({ status }) => status === 'open');
      const [older, newer] = open.slice(-2);
      if (!older || !newer || compared.get(newer) === older || deps.closing.aborted) return;
      compared.set(newer, older);
      compare(older, newer).catch(() => {}); // the network closed
    });

  // The host with the lower greeting keeps the identity: seeders win over nodes, then the older process wins.
  const rank = Buffer.alloc(7, Number(deps.certificate.role === 'node'));
  rank.writeUIntBE(Math.floor(clock.wallMs()), 1, 6);
  /** The greetings that this host has sent in running checks. Used to reject one that a malicious relay sends back. */
  const greetings = new Set<string>();

  return (_peer, raw, connection) => {
    const stream = toMessageStream(raw, deps, LIMITS);
    const own = Buffer.concat([rank, random.bytes(NONCE_BYTES)]);
    let other: Buffer | undefined;
    let signed: Promise<void> | undefined;
    let hasSignature = false;
    const check = async (greeting: Buffer, signature: Uint8Array): Promise<void> => {
      await signed;
      stream.close();
      if (!(await identity.privateKey.publicKey.verify(Buffer.concat([CONTEXT, greeting, own]), signature))) return;
      const isThisHost = own.compare(greeting) > 0;
      deps.onClone?.({ isThisHost });
      if (isThisHost) await connection.close();
    };
    const onMessage = (message: Uint8Array): void => {
      const bytes = Buffer.from(message);
      if (hasSignature) return;
      if (other) {
        hasSignature = true;
        return void check(other, bytes).catch(() => {}); // invalid signature length
      }
      if (bytes.length !== own.length || greetings.has(bytes.toString('hex'))) return stream.close();
      other = bytes;
      signed = identity.sign(Buffer.concat([CONTEXT, own, other])).then((signature) => stream.send(signature));
    };
    greetings.add(own.toString('hex'));
    stream.send(own);
    listenBriefly(clock, stream, onMessage, () => greetings.delete(own.toString('hex')));
  };
}

/**
 * Relays a clone check between two connections. Closes the older connection if it is unresponsive, for example because
 * the peer's address changed.
 */
async function relayCheck(deps: CloneDeps, older: Connection, newer: Connection): Promise<void> {
  const { clock, closing } = deps;
  const timeoutError = new Error('the connection is unresponsive');
  const streams: MessageStream[] = [];
  const closeAll = (): void => streams.forEach((stream) => stream.close());
  try {
    for (const connection of [newer, older]) {
      const deadline = { ms: TIMEOUT_MS, timeoutError: () => timeoutError, signal: closing };
      const raw = await withDeadline(clock, deadline, (signal) => connection.newStream(CLONE_PROTOCOL, { signal }));
      streams.push(toMessageStream(raw, deps, LIMITS));
    }
  } catch (error) {
    if (error === timeoutError && streams.length > 0) older.abort(timeoutError);
    return closeAll();
  }
  for (const [i, stream] of streams.entries()) {
    const other = streams[1 - i] as MessageStream;
    listenBriefly(
      clock,
      stream,
      (message) => other.send(message),
      () => other.close(),
    );
  }
}

function listenBriefly(
  clock: Clock,
  stream: MessageStream,
  onMessage: (message: Uint8Array) => void,
  onClose: () => void,
): void {
  const cancel = clock.after(TIMEOUT_MS, () => stream.close());
  stream.listen({
    onMessage,
    onClose() {
      cancel();
      onClose();
    },
  });
}
