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
import { serveJoins } from './join-exchange.ts';
import type { JoinHandler } from './join-messages.ts';
import type { NetworkOptions } from './network-options.ts';

interface NodeDeps extends ClusterNoiseDeps {
  readonly identity: Identity;
  readonly gater: ConnectionGater;
  readonly findJoinHandler: () => JoinHandler | undefined;
}

/**
 * Creates a libp2p node without starting it. The only transport is TCP with Noise and certificates, and encryption is
 * mandatory. libp2p's default limits assume untrusted peers on the internet, so they are adjusted for a cluster.
 */
export async function createLibp2pNode(deps: NodeDeps, options: NetworkOptions): Promise<Libp2p> {
  const { identity } = deps;
  return await createLibp2p({
    start: false,
    privateKey: identity.privateKey,
    addresses: { listen: [...options.listen], announce: [...options.announce] },
    // This transport sets TCP_NODELAY on both inbound and outbound connections.
    transports: [tcp()],
    connectionEncrypters: [clusterNoise({ ...deps, onDial: limitHandshake }), serveJoins(deps.findJoinHandler)],
    streamMuxers: [
      yamux({
        // The connection monitor detects dead connections instead.
        enableKeepAlive: false,
        maxInboundStreams: 512,
        maxOutboundStreams: 512,
        // A peer may open streams before the local side has finished setting up the connection.
        maxEarlyStreams: 64,
        // Windows start at yamux's fixed 256 KiB and double while the reader keeps up. 4 MiB sustains 1 GB/s at a
        // round-trip time of 4 ms.
        streamOptions: { maxStreamWindowSize: 4 * 1024 * 1024 },
      }),
    ],
    connectionGater: deps.gater,
    connectionManager: {
      // Bypass libp2p's limits, because the connection gater enforces fair ones. libp2p counts by address, which takes
      // milliseconds per new connection with 1,000 hosts.
      allow: ['/ip4/0.0.0.0/ipcidr/0', '/ip6/::/ipcidr/0'],
      maxConnections: Infinity,
      maxParallelDials: 32,
      maxDialQueueLength: 2_048,
      dialTimeout: options.dialTimeoutMs,
      // One address may accept the connection and then hang, so leave time to try the other addresses.
      addressDialTimeout: Math.ceil(options.dialTimeoutMs / 3),
      inboundUpgradeTimeout: 5_000,
      // Use the system resolver for names. libp2p would fetch /dnsaddr records from servers on the internet.
      resolvers: {},
    },
    // Closes connections to unresponsive hosts after two to three minutes. libp2p's defaults are too aggressive: a ping
    // every 10 s wastes CPU time on idle nodes, and busy hosts often miss the 5 s timeout. Slow detection does little
    // harm, because requests fail over to other peers within seconds anyway, whereas each dropped connection costs a
    // new handshake and the data in flight.
    connectionMonitor: { pingInterval: 60_000, pingTimeout: { minTimeout: 120_000, maxTimeout: 120_000 } },
  });
}

const GRACE_MS = 1200;
const AFTER_ABORT_MS = 300;

/** Stops a libp2p node. A peer can delay a graceful close, so connections are aborted after `GRACE_MS`. */
export async function stopNode(node: Libp2p, clock: Clock, logger: Logger): Promise<void> {
  const hasStopped = Promise.resolve(node.stop())
    .catch((error: unknown) => logger.warn('failed to close all peer connections', { error: String(error) }))
    .then(() => true);
  // libp2p's timers do not keep the process alive between its shutdown steps, but `waitAtMost` does.
  if (await waitAtMost(clock, GRACE_MS, hasStopped)) return;
  for (const connection of node.getConnections()) connection.abort(new Error('closing'));
  if (await waitAtMost(clock, AFTER_ABORT_MS, hasStopped)) return;
  logger.warn('timed out closing peer connections; stopping without waiting for them');
}
