/** Bounds the time that the bytes from another host take. A megabyte of empty frames can cost libp2p seconds. */
import type { MultiaddrConnection } from '@libp2p/interface';
import type { AbstractMessageStream } from '@libp2p/utils';
import type { PeerId } from '@quarry/content';
import { createTokenBucket, setRecent } from '@quarry/runtime';
import type { Clock, TokenBucket } from '@quarry/runtime';

export interface InputLimits {
  /**
   * Reads the connection only while the peer has time left. All connections of a peer share its time.
   * Closes the connection if one read causes too many answers, because a read cannot be interrupted.
   */
  chargeTo(peer: PeerId, connection: MultiaddrConnection): void;
}

/** The choice of the protocol, Noise and one frame take less than 1,000 bytes. A listener may add its first streams. */
const MAX_HANDSHAKE_BYTES = { inbound: 2048, outbound: 16_384 };
const MAX_HANDSHAKE_WRITES = 16;
/** A peer may use a quarter of the main thread. A token is a millisecond of CPU time. */
const TIME = { tokensPerSecond: 250, burst: 1000 };
/** Eight calls for each handler cause a few hundred writes. A read of tiny questions could cause 20,000, in one go. */
const MAX_WRITES_PER_READ = 2000;
const MAX_PEERS = 8192;

interface Account {
  readonly peer: PeerId;
  readonly time: TokenBucket;
  /** Whether a read of the peer is being handled or paid for. */
  isBusy: boolean;
  /** Writes to the peer since that read began. Undefined once it is handled. */
  writes: number | undefined;
  readonly paused: MultiaddrConnection[];
}

interface InputDeps {
  readonly clock: Clock;
  /** Whether the time of a peer is not limited. */
  readonly isTrusted: (peer: PeerId) => boolean;
  /** Called when a read of a peer with limited time is handled. The peer pays for this call too. */
  readonly afterRead: (peer: PeerId) => void;
}

/** Closes the connection if the other side sends or requests more than a handshake needs, until `chargeTo` is called. */
export function limitHandshake(connection: MultiaddrConnection): void {
  const abort = (): void => connection.abort(new Error('the host sends more than a handshake needs'));
  let receivedBytes = 0;
  let writes = 0;
  watchWrites(connection, () => {
    writes += 1;
    if (writes > MAX_HANDSHAKE_WRITES) queueMicrotask(abort);
  });
  interceptReads(connection, (byteLength, deliver) => {
    receivedBytes += byteLength;
    if (receivedBytes <= MAX_HANDSHAKE_BYTES[connection.direction]) deliver();
    else abort();
  });
}

export function createInputLimits({ clock, isTrusted, afterRead }: InputDeps): InputLimits {
  const accounts = new Map<PeerId, Account>();

  const accountOf = (peer: PeerId): Account => {
    const account = accounts.get(peer) ?? {
      peer,
      time: createTokenBucket({ ...TIME, nowMs: clock.now() }),
      isBusy: false,
      writes: undefined,
      paused: [],
    };
    setRecent(accounts, peer, account, MAX_PEERS);
    return account;
  };
  const runCharged = (account: Account, read: () => void): void => {
    // Elapsed time would charge a peer for a busy machine.
    const cpuBeforeMs = clock.cpuMs();
    account.isBusy = true;
    account.writes = 0;
    afterMicrotasks(() => {
      account.writes = undefined;
      afterRead(account.peer);
      const waitMs = account.time.take(clock.now(), Math.max(0, clock.cpuMs() - cpuBeforeMs));
      if (waitMs > 0) clock.after(waitMs, () => resumeNext(account));
      else resumeNext(account);
    });
    read();
  };
  const resumeNext = (account: Account): void => {
    const next = account.paused.shift();
    account.isBusy = false;
    if (!next) return;
    runCharged(account, () => {
      if (streamOf(next).readStatus === 'paused') next.resume();
    });
  };
  return {
    chargeTo(peer, connection) {
      watchWrites(connection, () => {
        const account = accounts.get(peer);
        if (account?.writes === undefined) return;
        account.writes += 1;
        if (account.writes <= MAX_WRITES_PER_READ) return;
        queueMicrotask(() => connection.abort(new Error('the host asks for too many answers at once')));
      });
      interceptReads(connection, (_, deliver) => {
        if (isTrusted(peer) || streamOf(connection).readStatus !== 'readable') return deliver();
        const account = accountOf(peer);
        if (!account.isBusy) return runCharged(account, deliver);
        account.paused.push(connection);
        connection.pause();
        deliver(); // libp2p keeps the bytes until the connection resumes
      });
    },
  };
}

/**
 * Calls `onRead` for each read of the socket, in place of an earlier `onRead`. A listener for messages cannot do that:
 * it would take the bytes that libp2p keeps for the next step of a handshake.
 */
function interceptReads(
  connection: MultiaddrConnection,
  onRead: (byteLength: number, deliver: () => void) => void,
): void {
  const original = Object.getPrototypeOf(connection) as AbstractMessageStream;
  const onData: AbstractMessageStream['onData'] = (data) =>
    onRead(data.byteLength, () => original.onData.call(connection, data));
  Object.assign(connection, { onData });
}

/** Calls `onWrite` before each write, in place of an earlier `onWrite`. */
function watchWrites(connection: MultiaddrConnection, onWrite: () => void): void {
  const original = Object.getPrototypeOf(connection) as AbstractMessageStream;
  connection.send = (data) => {
    onWrite();
    return original.send.call(connection, data);
  };
}

/** All connections of libp2p's transports have this class. */
function streamOf(connection: MultiaddrConnection): AbstractMessageStream {
  return connection as MultiaddrConnection & AbstractMessageStream;
}

/** libp2p does much of its work in promises. Node runs such a tick only when no microtask is left. */
function afterMicrotasks(action: () => void): void {
  queueMicrotask(() => process.nextTick(action));
}
