import type { ConnectionGater, Libp2p } from '@libp2p/interface';
import { tcp } from '@libp2p/tcp';
import { yamux } from '@libp2p/yamux';
import { createLibp2p } from 'libp2p';
import type { Clock, Logger } from '@quarry/runtime';
import { clusterNoise } from './cluster-noise.ts';
import type { ClusterNoiseDeps } from './cluster-noise.ts';
import { waitAtMost } from './deadlines.ts';
import type { Identity } from './identity.ts';
import { limitHandshake } from './input-limits.ts';
import { answerJoins } from './join-exchange.ts';
import type { JoinHandler } from './join-messages.ts';
import type { NetworkOptions } from './network-options.ts';

interface NodeDeps extends ClusterNoiseDeps {
  readonly identity: Identity;
  readonly gater: ConnectionGater;
  readonly findJoinHandler: () => JoinHandler | undefined;
}

/**
 * Creates a libp2p node without starting it. The only transport is TCP with Noise and certificates, and encryption
 * cannot be skipped. The limits that libp2p sets for strangers on the internet are set for a cluster here.
 */
export async function createLibp2pNode(deps: NodeDeps, options: NetworkOptions): Promise<Libp2p> {
  const { identity } = deps;
  return await createLibp2p({
    start: false,
    privateKey: identity.privateKey,
    addresses: { listen: [...options.listen], announce: [...options.announce] },
    // It sets TCP_NODELAY in both directions.
    transports: [tcp()],
    connectionEncrypters: [clusterNoise({ ...deps, onDial: limitHandshake }), answerJoins(deps.findJoinHandler)],
    streamMuxers: [
      yamux({
        // The connection monitor detects dead connections instead.
        enableKeepAlive: false,
        maxInboundStreams: 512,
        maxOutboundStreams: 512,
        // A peer may open streams before this side has handed over the connection.
        maxEarlyStreams: 64,
        // Windows begin at yamux's fixed 256 KiB, and double while the reader keeps up. 4 MiB allow 1 GB/s at 4 ms.
        streamOptions: { maxStreamWindowSize: 4 * 1024 * 1024 },
      }),
    ],
    connectionGater: deps.gater,
    connectionManager: {
      // The connection gater has fair limits. Those of libp2p count by address, and with 1,000 hosts they take
      // milliseconds for each new connection.
      allow: ['/ip4/0.0.0.0/ipcidr/0', '/ip6/::/ipcidr/0'],
      maxConnections: Infinity,
      maxParallelDials: 32,
      maxDialQueueLength: 2_048,
      dialTimeout: options.dialTimeoutMs,
      // An address may accept the connection and then stay silent, so leave time for the others.
      addressDialTimeout: Math.ceil(options.dialTimeoutMs / 3),
      inboundUpgradeTimeout: 5_000,
      // Let the system resolve names. /dnsaddr lists would be fetched from servers on the internet.
      resolvers: {},
    },
    // Closes connections to hosts that vanished after two to three minutes. By default each side pings every 10 s over
    // a new stream, which costs idle nodes CPU time, and drops peers that do not answer within 5 s, which busy hosts
    // often cannot do. Requests to a vanished host go to other peers after seconds anyway, but each dropped connection
    // costs another handshake and the data in flight.
    connectionMonitor: { pingInterval: 60_000, pingTimeout: { minTimeout: 120_000, maxTimeout: 120_000 } },
  });
}

const GRACE_MS = 1200;
const AFTER_CUT_MS = 300;

/** Stops a libp2p node. A peer can delay a graceful close, so connections are aborted after `GRACE_MS`. */
export async function stopNode(node: Libp2p, clock: Clock, logger: Logger): Promise<void> {
  const hasStopped = Promise.resolve(node.stop())
    .catch((error: unknown) => logger.warn('could not close all connections to other hosts', { error: String(error) }))
    .then(() => true);
  // The timers of libp2p do not keep the process alive until the next step of its shutdown, but `waitAtMost` does.
  if (await waitAtMost(clock, GRACE_MS, hasStopped)) return;
  for (const connection of node.getConnections()) connection.abort(new Error('closing'));
  if (await waitAtMost(clock, AFTER_CUT_MS, hasStopped)) return;
  logger.warn('the connections to other hosts did not close in time. Stopping without waiting for them');
}
