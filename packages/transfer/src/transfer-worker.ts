// The entry point of a transfer thread. The thread owns its sockets, and blocks on file I/O except for direct writes.
import { Socket } from 'node:net';
import { performance } from 'node:perf_hooks';
import { parentPort, workerData } from 'node:worker_threads';
import type { MessagePort } from 'node:worker_threads';
import { createHandshakeQueue } from '@quarry/network/messages';
import { systemClock as clock } from '@quarry/runtime';
import { duplicateSocket } from '@quarry/runtime/linux';
import { SENDING, sumOf } from './counters.ts';
import type { Counters } from './counters.ts';
import { portStream } from './port-stream.ts';
import type { FromThread, ThreadStart, ToThread } from './thread-protocol.ts';
import { createCompressor } from './thread/compressor.ts';
import { createDataServer, listenForData } from './thread/data-port.ts';
import { createDialer } from './thread/dialer.ts';
import { createOwnLimits, createRemoteLimits } from './thread/host-limits.ts';
import { createPairKeys } from './thread/pair-keys.ts';
import { probe } from './thread/probe.ts';
import { createReceiver } from './thread/receiver.ts';
import { createSender } from './thread/sender.ts';

const { index, toFirst, keys: ownKeys, listen, rates, hosts, host, allCounters, memory } = workerData as ThreadStart;
const main = parentPort as MessagePort;
const post = (message: FromThread): void => main.postMessage(message);
const counters = allCounters[index] as Counters;

// Only the first thread uses `handshakes` and `ownLimits`.
const handshakes = createHandshakeQueue(clock);
const ownLimits = createOwnLimits(clock, rates, handshakes);
handshakes.setHosts(hosts);

const limits = toFirst ? createRemoteLimits(clock, rates, toFirst) : ownLimits;
const keys = createPairKeys(ownKeys);
const dialer = createDialer({ keys, counters, clock, isFirstThread: !toFirst });
const idleMs = (): number => performance.nodeTiming.idleTime;
const receiver = createReceiver({ dialer, download: limits.download, memory, clock, idleMs, post });
const compressor = createCompressor(clock, host);
const sendingResponses = (): number => sumOf(allCounters, SENDING);
const sender = createSender(index, { limits, compressor, memory, sendingResponses, counters, clock, post });
const startHandshake = createDataServer({ keys, limits, counters, serve: sender.serve });

/** If other threads are running, the main thread chooses which one handles a new connection. */
function place(socket: Socket): void {
  if (!ownLimits.isShared()) return startHandshake(socket);
  try {
    post({ kind: 'socket', fd: duplicateSocket(socket) });
    socket.destroy();
  } catch {
    startHandshake(socket); // no free file descriptor or no native module, so serve the connection on this thread
  }
}

main.on('message', (message: ToThread) => {
  switch (message.kind) {
    case 'receive':
      return receiver.receive(message.job);
    case 'probe':
      return void probe({ dialer, clock }, message.job).then((outcome) =>
        post({ kind: 'received', id: message.job.id, result: { outcome } }),
      );
    case 'abort':
      return receiver.abort(message.id);
    case 'prioritize':
      return receiver.prioritize(message.id);
    case 'accept':
      return sender.serve({ peer: message.peer, isLibp2p: true }, portStream(message.port));
    case 'socket':
      return startHandshake(new Socket({ fd: message.fd }).on('error', () => {})); // also reported by the TLS socket
    case 'join':
      return ownLimits.serve(message.port);
    case 'rates':
      return limits.setRates(message.rates);
    case 'hosts':
      return handshakes.setHosts(message.hosts);
    case 'close':
      return sender.close(message.connection);
    case 'disconnect':
      dialer.disconnect(message.peer);
      return sender.disconnect(message.peer);
    default:
      return sender.handle(message);
  }
});
post({ kind: 'ready', ports: await listenForData({ handshakes, counters, place }, toFirst ? [] : listen) });
