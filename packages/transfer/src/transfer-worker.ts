// The script of the transfer thread. It owns the sockets, and reads and writes files with blocking calls.
import { performance } from 'node:perf_hooks';
import { parentPort, workerData } from 'node:worker_threads';
import type { MessagePort } from 'node:worker_threads';
import { createHandshakeQueue } from '@quarry/network/messages';
import { createRateLimit, systemClock as clock } from '@quarry/runtime';
import { portStream } from './port-stream.ts';
import type { FromThread, ThreadStart, ToThread } from './thread-protocol.ts';
import { createCompressor } from './thread/compressor.ts';
import { listenForData } from './thread/data-port.ts';
import { createDialer } from './thread/dialer.ts';
import { createPairKeys } from './thread/pair-keys.ts';
import { probe } from './thread/probe.ts';
import { createReceiver } from './thread/receiver.ts';
import { createSender } from './thread/sender.ts';

const { keys: ownKeys, listen, rates, hosts, host, counters } = workerData as ThreadStart;
const main = parentPort as MessagePort;
const post = (message: FromThread): void => main.postMessage(message);

const keys = createPairKeys(ownKeys);
const upload = createRateLimit(clock, rates.uploadBytesPerSecond);
const download = createRateLimit(clock, rates.downloadBytesPerSecond);
const dialer = createDialer({ keys, counters, clock });
const idleMs = (): number => performance.nodeTiming.idleTime;
const receiver = createReceiver({ dialer, download, clock, idleMs, post });
const compressor = createCompressor(clock, host);
const sender = createSender({ targets: receiver.targets, upload, compressor, counters, clock, post });
const handshakes = createHandshakeQueue(clock);
handshakes.setHosts(hosts);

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
    case 'prioritise':
      return receiver.prioritise(message.id);
    case 'accept':
      return sender.serve({ peer: message.peer, isLibp2p: true }, portStream(message.port));
    case 'rates':
      upload.setRate(message.rates.uploadBytesPerSecond);
      return download.setRate(message.rates.downloadBytesPerSecond);
    case 'hosts':
      return handshakes.setHosts(message.hosts);
    case 'disconnect':
      dialer.disconnect(message.peer);
      return sender.disconnect(message.peer);
    default:
      return sender.handle(message);
  }
});
post({ kind: 'listening', ports: await listenForData({ keys, handshakes, counters, serve: sender.serve }, listen) });
