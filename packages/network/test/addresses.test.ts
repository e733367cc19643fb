import * as fc from 'fast-check';
import { expect, test } from 'vitest';
import { mostUseful } from '../src/own-addresses.ts';

/** Returns the IP addresses that `mostUseful` selects from these interfaces. */
function choose(interfaces: Record<string, string[]>, proven: string[] = []): string[] {
  const entries = Object.entries(interfaces).map(([name, own]) => [name, own.map((address) => ({ address }))] as const);
  const addresses = Object.values(interfaces).flatMap((own) =>
    own.map((host) => `/ip${host.includes(':') ? 6 : 4}/${host}/tcp/4747`),
  );
  return mostUseful(addresses, Object.fromEntries(entries), new Set(proven)).map((one) => one.split('/')[2] ?? '');
}

const lo = ['127.0.0.1', '::1'];
const many = (count: number): string[] => Array.from({ length: count }, (_, i) => `10.99.${i >> 8}.${i & 255}`);

test('falls back to virtual interfaces, and then to loopback, only if there is no better address', () => {
  const virtual = { docker0: ['172.17.0.1'], 'br-0123456789ab': ['172.18.0.1'], virbr0: ['192.168.122.1'] };
  const real = { 'br-mgmt': ['10.0.0.7', '169.254.3.4'], 'bond0.12': ['fe80::7', '2001:db8::7'] };
  expect(choose({ lo, ...virtual, ...real })).toEqual(['10.0.0.7', '2001:db8::7']);
  expect(choose({ lo, ...virtual })).toEqual(Object.values(virtual).flat());
  expect(choose({ lo }, ['::1'])).toEqual(lo);
});

test('does not let an interface with many addresses crowd out other interfaces or IP versions', async () => {
  await fc.assert(
    fc.property(fc.integer({ min: 1, max: 500 }), (count) => {
      const chosen = choose({ lo, vips: many(count), eth0: ['10.0.0.7', '10.0.0.8', 'fd00::7'] });
      expect(chosen.slice(0, 3)).toEqual(['10.99.0.0', 'fd00::7', '10.0.0.7']);
    }),
  );
});

test('does not let many interfaces crowd out an IP version or the second address of a working interface', () => {
  const eth0 = ['10.0.0.7', 'fd00::7'];
  const vlans = (more: (i: number) => string[]) =>
    Object.fromEntries(many(40).map((host, i) => [`vlan${i}`, [host, ...more(i)]]));
  expect(choose({ lo, ...vlans(() => []), eth0 }).slice(0, 2)).toContain('fd00::7');
  expect(choose({ lo, ...vlans((i) => [`fd01::${i}`]), eth0 }, ['10.0.0.7']).slice(0, 2)).toEqual(eth0);
});

test('ranks an address that is known to work first, regardless of its interface', async () => {
  await fc.assert(
    fc.property(fc.nat(299), fc.constantFrom('eth', 'virbr'), (at, name) => {
      const interfaces = Object.fromEntries(many(300).map((host, i) => [`${name}${i}`, [host]]));
      const proven = many(300).slice(at, at + 1);
      expect(choose({ lo, eno1: ['10.0.0.7'], ...interfaces }, proven).slice(0, 2)).toEqual([...proven, '10.0.0.7']);
    }),
  );
});
