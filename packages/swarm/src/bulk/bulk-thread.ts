import type { MessagePort } from 'node:worker_threads';
import type { PeerId } from '@quarry/content';
import { createTokenBucket, messageOf, unlessAborted } from '@quarry/runtime';
import type { Clock, LogFields, Logger, Random } from '@quarry/runtime';
import { createExchangeClient } from '../network/exchange-client.ts';
import type { BulkOffer, BulkPlace } from '../protocol/bulk-offer.ts';
import { SwarmError } from '../swarm-error.ts';
import { countersIn } from './bulk-counters.ts';
import type { BulkMode, BulkOptions } from './bulk-options.ts';
import { createBulkPaths } from './bulk-paths.ts';
import { createBulkSecrets } from './bulk-secrets.ts';
import type { BulkSecret } from './bulk-secrets.ts';
import { createBulkServer } from './bulk-server.ts';
import { sendRelayedAnswers } from './relay-answers.ts';
import { sendRelayedRequests } from './relay-requests.ts';
import { createThreadLink } from './thread-link.ts';
import type { Remote } from './thread-link.ts';

/** The arguments of a bulk thread. */
export interface BulkThreadStart {
  readonly port: MessagePort;
  readonly options: BulkOptions;
  /** For `countersIn`. */
  readonly counters: SharedArrayBuffer;
}

/** The functions that control the bulk thread. The two relays add theirs. */
export interface InBulkThread {
  /** Resolves to the places at which it listens. Rejects with SWARM_BAD_ADDRESS. */
  listening(): Promise<readonly BulkPlace[]>;
  /** Lets a peer get secrets and connections, until `cut`. */
  admit(peer: PeerId): void;
  cut(peer: PeerId, message: string): void;
  secretFor(peer: PeerId, mode: BulkMode): BulkSecret | undefined;
  close(): Promise<void>;
}

export interface InMainThread {
  /** Asks a peer over libp2p how to connect to its data port. Undefined: it has none. */
  askForOffer(peer: PeerId): Promise<BulkOffer | undefined>;
  log(level: Level, message: string, fields: LogFields): void;
}

/** Any host can cause debug lines, and they wait in memory while the main thread is busy. */
const DEBUG_LINES = { burst: 1000, tokensPerSecond: 100 };

type Level = Exclude<keyof Logger, 'child'>;

/**
 * Runs all bulk connections of a node: sockets, encryption, and the hashing of arriving pieces. It touches no
 * file, because a slow disk or NFS server would stop all sockets. `random` must be cryptographically secure.
 */
export async function runBulkThread(
  { clock, random }: { readonly clock: Clock; readonly random: Random },
  { port, options, counters }: BulkThreadStart,
): Promise<void> {
  const link = createThreadLink(port);
  const main = link.remote<InMainThread>();
  const lines = createTokenBucket({ ...DEBUG_LINES, nowMs: clock.now() });
  const deps = { clock, logger: loggerOf(main, () => lines.tryTake(clock.now(), 1)), traffic: countersIn(counters) };
  const admitted = new Set<PeerId>();
  const secrets = createBulkSecrets(random, {
    maxTicketsPerPeer: options.protocols.length * options.maxConnectionsPerPeer,
  });
  const opening = createBulkServer({ ...deps, secrets, services: sendRelayedAnswers(link) }, options);
  link.offer<Pick<InBulkThread, 'listening'>>({ listening: async () => (await opening).places });
  const server = await opening.catch(() => undefined); // `listening` reports the error
  if (!server) return;

  const paths = createBulkPaths(
    {
      ...deps,
      askForOffer: (peer, signal) => unlessAborted(main.call('askForOffer', peer), { signal }),
      isConnected: (peer) => admitted.has(peer),
    },
    options,
  );
  const client = createExchangeClient(
    { ...deps, open: (peer, _protocol, signal) => paths.open(peer, signal) },
    {
      maxStreamsPerPeer: options.maxConnectionsPerPeer,
      idleTimeoutMs: options.idleTimeoutMs,
      idleStreamMs: options.idleConnectionMs,
      isForAny: true,
    },
  );
  sendRelayedRequests(link, client);
  link.offer<Omit<InBulkThread, 'listening'>>({
    admit(peer) {
      admitted.add(peer);
      secrets.admit(peer);
    },
    cut(peer, message) {
      const error = new SwarmError('SWARM_UNREACHABLE', message, { details: { peer }, canRetry: true });
      admitted.delete(peer);
      secrets.forget(peer);
      paths.cut(peer, error);
      server.cut(peer, error);
    },
    secretFor: (peer, mode) => (mode === 'plain' ? secrets.ticketFor(peer) : secrets.keyFor(peer)),
    async close() {
      const error = new SwarmError('SWARM_CLOSED', 'the network is closed');
      client.close(error);
      paths.close(error);
      await server.close(error);
    },
  });
}

/** Logs in the main thread. The field `error` becomes text, because not every error can be copied. */
function loggerOf(main: Remote<InMainThread>, mayDebug: () => boolean, common: LogFields = {}): Logger {
  const at =
    (level: Level) =>
    (message: string, { error, ...fields }: LogFields = {}): void =>
      main.tell('log', level, message, { ...common, ...fields, ...(error ? { error: messageOf(error) } : {}) });
  return {
    debug: (message, fields) => void (mayDebug() && at('debug')(message, fields)),
    info: at('info'),
    warn: at('warn'),
    error: at('error'),
    child: (fields) => loggerOf(main, mayDebug, { ...common, ...fields }),
  };
}
