/** Limits the CPU time spent on input from each peer. A megabyte of empty frames can keep libp2p busy for seconds. */
import type { MultiaddrConnection } from '@libp2p/interface';
import type { AbstractMessageStream } from '@libp2p/utils';
import type { PeerId } from '@quarry/content';
import { createTokenBucket, setRecent } from '@quarry/runtime';
import type { Clock, TokenBucket } from '@quarry/runtime';

export interface InputLimits {
  /**
   * Reads from the connection only while the peer has CPU budget left. All of a peer's connections share one budget.
   * Because processing a read cannot be interrupted, the connection is closed if one read triggers too many writes.
   */
  chargeTo(peer: PeerId, connection: MultiaddrConnection): void;
}

/**
 * Protocol negotiation, Noise and one frame need less than 1,000 bytes. The outbound limit is higher because the remote
 * listener may already be opening its first streams.
 */
const MAX_HANDSHAKE_BYTES = { inbound: 2048, outbound: 16_384 };
const MAX_HANDSHAKE_WRITES = 16;
/** Each peer can use up to a quarter of the main thread. One token is one millisecond of CPU time. */
const TIME = { tokensPerSecond: 250, burst: 1000 };
/**
 * A well-behaved peer (eight concurrent calls per handler) triggers a few hundred writes with one read, whereas a read
 * full of tiny requests could trigger 20,000.
 */
const MAX_WRITES_PER_READ = 2000;
const MAX_PEERS = 8192;

interface Account {
  readonly peer: PeerId;
  readonly time: TokenBucket;
  /** True while a read from the peer is being processed, or the peer is throttled for the CPU time it used. */
  isBusy: boolean;
  /** Number of writes to the peer since the current read started. Undefined once the read has been processed. */
  writes: number | undefined;
  readonly paused: MultiaddrConnection[];
}

interface InputDeps {
  readonly clock: Clock;
  /** Returns whether the peer is exempt from the CPU limit. */
  readonly isTrusted: (peer: PeerId) => boolean;
  /** Called after each read from a rate-limited peer. The CPU time of this call is also charged to the peer. */
  readonly afterRead: (peer: PeerId) => void;
}

/** Until `chargeTo` is called, closes the connection if the peer sends or requests more data than a handshake needs. */
export function limitHandshake(connection: MultiaddrConnection): void {
  const abort = (): void => connection.abort(new Error('the peer sent more data than a handshake requires'));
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
    // Measure CPU time, because wall-clock time would penalize the peer when this host is busy.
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
        queueMicrotask(() => connection.abort(new Error('the peer sent too many requests in a single burst')));
      });
      interceptReads(connection, (_, deliver) => {
        if (isTrusted(peer) || streamOf(connection).readStatus !== 'readable') return deliver();
        const account = accountOf(peer);
        if (!account.isBusy) return runCharged(account, deliver);
        account.paused.push(connection);
        connection.pause();
        deliver(); // libp2p buffers the bytes until the connection resumes
      });
    },
  };
}

/**
 * Routes each socket read through `onRead`, replacing any previous `onRead`. A message listener would not work, because
 * it would consume the bytes that libp2p buffers for the next handshake step.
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

/** Calls `onWrite` before each write, replacing any previous `onWrite`. */
function watchWrites(connection: MultiaddrConnection, onWrite: () => void): void {
  const original = Object.getPrototypeOf(connection) as AbstractMessageStream;
  connection.send = (data) => {
    onWrite();
    return original.send.call(connection, data);
  };
}

/** The cast is safe because every libp2p transport connection extends this class. */
function streamOf(connection: MultiaddrConnection): AbstractMessageStream {
  return connection as MultiaddrConnection & AbstractMessageStream;
}

/**
 * Runs `action` after libp2p's promise callbacks, which do much of its work. Node.js runs a tick scheduled from a
 * microtask only once the microtask queue is empty.
 */
function afterMicrotasks(action: () => void): void {
  queueMicrotask(() => process.nextTick(action));
}
