/**
 * Runs the BitTorrent tracker in the origin's network namespace. It prints its URL, and then one line each time a peer
 * completes a torrent.
 */
import { once } from 'node:events';
import type { AddressInfo } from 'node:net';
import { createTracker } from './torrent.ts';

const [address = '', intervalSeconds = ''] = process.argv.slice(2);
const server = createTracker(Number(intervalSeconds), () => console.log('complete'));
await once(server.listen(0, address), 'listening');
console.log(`http://${address}:${(server.address() as AddressInfo).port}/announce`);
