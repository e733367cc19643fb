import { once } from 'node:events';
import { connect, isIP } from 'node:net';
import { multiaddr } from '@multiformats/multiaddr';
import type { Multiaddr } from '@multiformats/multiaddr';
import { createSemaphore, resolveName } from '@quarry/runtime';
import type { Abortable, Clock } from '@quarry/runtime';
import { hostOfAddress } from './addresses.ts';

/** Delay before the next address is tried in parallel (RFC 8305). */
const STAGGER_MS = 100;
/** Maximum number of addresses to try per peer, and per hostname. */
const MAX_TRIED = 32;

/**
 * Calls `dial` for each address until one succeeds, with one handshake at a time. Addresses are tried in the order in
 * which they accept a TCP connection, so those that drop packets do not delay the others. A hostname expands to all of
 * its IP addresses. `configured` contains the hosts listed in the configuration.
 *
 * If all addresses fail, rejects with an AggregateError, which may be nested.
 */
export async function dialFirst<T>(
  addresses: readonly Multiaddr[],
  dial: (address: Multiaddr) => Promise<T>,
  {
    clock,
    configured,
    signal: outer,
  }: Abortable & { readonly clock: Clock; readonly configured: ReadonlySet<unknown> },
): Promise<T> {
  const done = new AbortController();
  const signal = AbortSignal.any([outer, done.signal]);
  const handshakes = createSemaphore(1);

  const tryAll = (list: readonly Multiaddr[], hasOthers: boolean): Promise<T> => {
    const distinct = [...new Map(list.map((address) => [address.toString(), address])).values()].slice(0, MAX_TRIED);
    return Promise.any(
      distinct.map(async (address, i) => {
        if (i > 0) await clock.sleep(i * STAGGER_MS, { signal });
        return await tryOne(address, hasOthers || distinct.length > 1);
      }),
    );
  };
  const tryOne = async (address: Multiaddr, hasOthers: boolean): Promise<T> => {
    const host = hostOfAddress(address) ?? '';
    const rest = address.getComponents().slice(1);
    if (!isIP(host)) {
      const found = await resolveName(host, { isConfigured: configured.has(host), signal });
      const numeric = found.map((one) => multiaddr(`/ip${one.family}/${one.address}`).encapsulate(multiaddr(rest)));
      return await tryAll(numeric, hasOthers);
    }
    if (hasOthers) await probe(host, Number(rest[0]?.value), signal);
    const shakeHands = async (): Promise<T> => {
      const result = await dial(address);
      done.abort();
      return result;
    };
    return await handshakes.run(shakeHands, { signal });
  };
  return await tryAll(addresses, false);
}

async function probe(host: string, port: number, signal: AbortSignal): Promise<void> {
  const socket = connect({ host, port }).on('error', () => {}); // `once` below reports the error
  try {
    await once(socket, 'connect', { signal });
  } finally {
    socket.destroy();
  }
}
