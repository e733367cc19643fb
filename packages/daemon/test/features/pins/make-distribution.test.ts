import * as fc from 'fast-check';
import { expect, test } from 'vitest';
import type { ListedPin } from '../../../src/features/pins/api.ts';
import { makeDistribution } from '../../../src/features/pins/make-distribution.ts';
import type { DistributionFacts } from '../../../src/features/pins/make-distribution.ts';
import { pinsText } from '../../../src/features/pins/pins-text.ts';

const PEERS = ['c1', 'c2', 'c10', 'c11'];
const IMAGES = ['debian', 'rocky'];

const pinArb = fc
  .record({
    host: fc.constantFrom(...PEERS),
    image: fc.constantFrom(...IMAGES),
    owner: fc.constantFrom('prefetch', 'prefetch', 'shelve', 'operator'),
    state: fc.constantFrom('filling', 'complete', 'failed'),
    wantedBytes: fc.constantFrom(0, 1000),
    presentBytes: fc.nat(1000),
    untilMs: fc.constantFrom(1e12, 2e12, 1e17, null),
  })
  .map(
    (pin): ListedPin => ({
      ...pin,
      presentBytes: pin.state === 'complete' ? pin.wantedBytes : Math.min(pin.presentBytes, pin.wantedBytes),
      name: pin.image,
      requester: '',
      isPartial: false,
      reason: pin.state === 'failed' ? 'disk full' : '',
    }),
  );

const factsArb = (down: fc.Arbitrary<string[]>): fc.Arbitrary<DistributionFacts> =>
  fc
    .record({
      pins: fc.array(pinArb),
      images: fc.array(fc.subarray(IMAGES), { minLength: PEERS.length, maxLength: PEERS.length }),
      offline: down,
      unreachable: down,
      silent: down,
    })
    .map(({ pins, images, offline, unreachable, silent }) => ({
      atMs: 0,
      pins,
      unreachable,
      hosts: PEERS.toReversed().map((peer) => ({ peer, name: peer, zone: 'a', isConnected: !offline.includes(peer) })),
      cached: new Map(PEERS.flatMap((peer, index) => (silent.includes(peer) ? [] : [[peer, images[index] ?? []]]))),
    }));

test('counts each responding host once, and never reports more complete prefetches than hosts with the image', async () => {
  await fc.assert(
    fc.property(factsArb(fc.subarray(PEERS, { maxLength: 1 })), (facts) => {
      const { hosts, images } = makeDistribution(facts);
      expect(hosts.map(({ name }) => name)).toEqual(PEERS);
      const isUp = (peer: string): boolean =>
        facts.cached.has(peer) &&
        !facts.unreachable.includes(peer) &&
        facts.hosts.some((host) => host.peer === peer && host.isConnected);
      expect(hosts.map(({ state }) => state === 'reporting')).toEqual(PEERS.map(isUp));
      for (const name of IMAGES) {
        const { cachedOn = [], prefetch } = images.find(({ image }) => image === name) ?? {};
        const pins = facts.pins.filter(({ image, owner }) => image === name && owner === 'prefetch');
        const holds = (peer: string): boolean =>
          facts.cached.get(peer)?.includes(name) ||
          pins.some(({ host, state }) => host === peer && state === 'complete');
        expect(cachedOn.map((index) => PEERS[index])).toEqual(PEERS.filter(isUp).filter(holds));
        const pinned = PEERS.filter((peer) => isUp(peer) && pins.some(({ host }) => host === peer));
        expect(prefetch?.pinnedOn.map((index) => PEERS[index]) ?? []).toEqual(pinned);
        if (!prefetch) continue;
        expect(prefetch.completeHosts).toBeLessThanOrEqual(cachedOn.length);
        expect(prefetch.completeHosts + prefetch.failures.length).toBeLessThanOrEqual(pinned.length);
        if (prefetch.percent === 100) expect(prefetch.completeHosts).toBe(pinned.length);
      }
    }),
  );
});

test('reports the same progress and expiration as "quarry pin"', async () => {
  const names = { host: String, image: String };
  await fc.assert(
    fc.property(factsArb(fc.constant([])), (facts) => {
      const lines = pinsText({ ...facts, absent: [] }, names).split('\n');
      for (const { image, prefetch } of makeDistribution(facts).images) {
        const line = lines.find((text) => new RegExp(`^${image} +prefetch `).test(text));
        expect(line === undefined).toBe(prefetch === undefined);
        if (!prefetch) continue;
        expect(line).toMatch(prefetch.percent === null ? / (starting|failed) / : ` ${prefetch.percent}%`);
        expect(line?.includes('disk full')).toBe(prefetch.failures.length > 0);
        for (const atMs of [prefetch.firstExpiryMs, prefetch.lastExpiryMs])
          expect(line).toContain(atMs === null ? 'on image deletion' : new Date(atMs).toISOString().slice(0, 16));
      }
    }),
  );
});
