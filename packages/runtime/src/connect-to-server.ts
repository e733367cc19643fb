/**
 * Opens every connection to Glance, Keystone, the Nova API and the trace collector, so that all HTTP clients resolve
 * names and verify certificates in the same way.
 */
import type { LookupAddress } from 'node:dns';
import { once } from 'node:events';
import { connect, isIP } from 'node:net';
import type { LookupFunction, OnReadOpts, Socket } from 'node:net';
import process from 'node:process';
import type { SecureContext } from 'node:tls';
import { secureContextOf } from './ca-certificates.ts';
import { systemClock } from './clock.ts';
import type { AbortOptions } from './concurrency.ts';
import { resolveName, withAddresses } from './resolve-name.ts';
import { hostOfUrl } from './urls.ts';
import { within } from './within.ts';

export interface HttpServer {
  /** Only the scheme, host and port are used. */
  readonly url: URL;
  /** A file or directory of PEM CA certificates. If empty or undefined, the host's trust store is used. */
  readonly caFile?: string | undefined;
}

export interface ConnectOptions extends AbortOptions {
  /** Includes the DNS lookup. Default: no timeout. */
  readonly timeoutMs?: number;
  readonly onread?: OnReadOpts;
  readonly highWaterMark?: number;
}

/** The idle time before the first TCP keepalive probe, as in Nova's client library (keystoneauth). */
const KEEP_ALIVE_MS = 60_000;
/** Delay before the next address is tried in parallel (RFC 8305). */
const ATTEMPT_DELAY_MS = 250;

/**
 * Resolves once the connection is open and, for HTTPS, the certificate has been verified against the current CAs. TLS
 * sessions are never resumed, because resumption skips that verification. The signal applies only while connecting.
 * @throws DNS, socket and TLS errors, the errors of `secureContextOf`, or the signal's reason
 */
export function connectToServer(server: HttpServer, { timeoutMs, ...options }: ConnectOptions): Promise<Socket> {
  if (timeoutMs === undefined) return openSocket(server, options);
  return within(systemClock, timeoutMs, options.signal, ({ signal }) => openSocket(server, { ...options, signal }));
}

function openSocket(server: HttpServer, { signal, ...more }: ConnectOptions): Promise<Socket> {
  const { url } = server;
  const secureContext = (): SecureContext => secureContextOf(server);
  return withServerAddresses(server, { signal }, (addresses, attempt) =>
    connectToAddresses({ url, addresses, secureContext }, { ...more, ...attempt }),
  );
}

/** Calls `open` with the server's addresses. See `withAddresses`. */
export function withServerAddresses<T>(
  { url }: HttpServer,
  { signal }: AbortOptions,
  open: (addresses: readonly LookupAddress[], attempt: AbortOptions) => Promise<T>,
): Promise<T> {
  const host = hostOfUrl(url);
  // DNS results are shared by the whole process, so they cannot follow the clock of any one caller.
  if (!isIP(host)) return withAddresses(systemClock, host, open, { signal });
  return open([{ address: host, family: isIP(host) }], { signal });
}

interface ResolvedServer extends Pick<HttpServer, 'url'> {
  readonly addresses: readonly LookupAddress[];
  /** Called only for HTTPS. */
  readonly secureContext: () => SecureContext;
}

/** Like `connectToServer`, but without a DNS lookup or a timeout. */
export async function connectToAddresses(
  { url, addresses, secureContext }: ResolvedServer,
  { signal, ...more }: Omit<ConnectOptions, 'timeoutMs'>,
): Promise<Socket> {
  const host = hostOfUrl(url);
  const isTls = url.protocol === 'https:';
  const port = Number(url.port) || (isTls ? 443 : 80);
  const connectTo = (address: LookupAddress): Socket => {
    const target = { ...more, host, port, lookup: lookupOf(address) };
    if (!isTls) return connect(target);
    // A static import would load the module in every process.
    return process.getBuiltinModule('node:tls').connect({
      ...target,
      servername: isIP(host) ? '' : host,
      secureContext: secureContext(),
      rejectUnauthorized: true,
      ALPNProtocols: ['http/1.1'],
    });
  };
  signal?.throwIfAborted();
  const socket = await connectFirst(addresses, connectTo, { signal });
  try {
    if (socket.errored) throw socket.errored;
    if (isTls) await once(socket, 'secureConnect', { signal });
    return socket.setNoDelay(true).setKeepAlive(true, KEEP_ALIVE_MS);
  } catch (error) {
    socket.destroy();
    signal?.throwIfAborted();
    throw error;
  }
}

/**
 * Resolves to the first socket that completes its TCP handshake, and destroys the others. The next address is tried
 * after `ATTEMPT_DELAY_MS`, or once all earlier ones have failed. Node's `autoSelectFamily` would cancel the pending
 * attempt at that point, and so fail if the only reachable address is slow.
 * @throws the first address's error if all fail, or the signal's reason
 */
async function connectFirst(
  addresses: readonly LookupAddress[],
  connectTo: (address: LookupAddress) => Socket,
  { signal }: AbortOptions,
): Promise<Socket> {
  const sockets: Socket[] = [];
  const attempts: Promise<Socket>[] = [];
  let first: Socket | undefined;
  try {
    for (const address of addresses) {
      signal?.throwIfAborted();
      const socket = connectTo(address).on('error', () => {}); // reported by `once`, and later by the caller's listener
      sockets.push(socket);
      attempts.push(once(socket, 'connect', { signal }).then(() => socket));
      const delay = Promise.withResolvers<undefined>();
      const cancel = systemClock.after(ATTEMPT_DELAY_MS, () => delay.resolve(undefined));
      // If all attempts so far have failed, continue at once. Their errors are thrown below.
      first = await Promise.race([Promise.any(attempts).catch(() => undefined), delay.promise]).finally(cancel);
      if (first) return first;
    }
    first = await Promise.any(attempts).catch((error: AggregateError) => {
      signal?.throwIfAborted();
      throw error.errors[0];
    });
    return first;
  } finally {
    // The error settles a pending attempt, which then removes its listener from the signal.
    for (const socket of sockets) if (socket !== first) socket.destroy(new Error('the connection is not needed'));
  }
}

/** Resolves the server's name in the background, so that even the first connection has addresses to fall back on. */
export function resolveInAdvance({ url }: HttpServer): void {
  const host = hostOfUrl(url);
  if (!isIP(host)) resolveName(host, { isConfigured: true }).catch(() => {}); // the first connection reports the error
}

/**
 * Returns a function that provides the pool of keep-alive connections for the next request. The pool is replaced
 * whenever the CA certificates change, because a busy connection would otherwise outlive its CA indefinitely. `retire`
 * must let running requests finish.
 */
export function poolPerTrustStore<Pool>(
  { url, caFile }: HttpServer,
  create: () => Pool,
  retire: (pool: Pool) => void,
): () => Pool {
  let current: { readonly pool: Pool; readonly trust: unknown } | undefined;
  const findTrust = (): unknown => {
    try {
      return url.protocol === 'https:' ? secureContextOf({ caFile }) : undefined;
    } catch {
      return undefined; // the new pool's first connection reports the error
    }
  };
  return () => {
    const trust = findTrust();
    if (current && current.trust === trust) return current.pool;
    if (current) retire(current.pool);
    current = { pool: create(), trust };
    return current.pool;
  };
}

function lookupOf({ address, family }: LookupAddress): LookupFunction {
  return (_, { all }, done) =>
    process.nextTick(() => (all ? done(null, [{ address, family }]) : done(null, address, family)));
}
