import type { PeerId } from '@quarry/content';
import { createVirtualClock } from '@quarry/runtime';
import * as fc from 'fast-check';
import { expect, test } from 'vitest';
import { propertyRuns } from '../../../test/setup/property-runs.ts';
import { createHandshakeQueue, hostsByAddress } from '../src/handshake-queue.ts';

const range = (count: number): number[] => Array.from({ length: count }, (_, at) => at);
const memberAt = (peer: string, ...hosts: string[]) => ({
  peer,
  addresses: hosts.map((host) => `/ip4/${host}/tcp/1`),
  dataAddresses: [],
});

function setUp() {
  const clock = createVirtualClock();
  const queue = createHandshakeQueue(clock);
  /** `peer` is the identity that the handshake authenticates, if any. */
  const connect = (address: string, peer?: string, isOpen = true) => {
    const handshake = { state: 'waiting' };
    const begin = (): void => {
      handshake.state = 'begun';
      if (peer !== undefined) clock.after(1, () => queue.noteCertified(address, peer as PeerId));
    };
    queue.add(address, { isOpen: () => isOpen, begin, drop: () => void (handshake.state = 'dropped') });
    return handshake;
  };
  return { clock, queue, connect };
}

const begun = (handshakes: readonly { readonly state: string }[]): number =>
  handshakes.filter(({ state }) => state === 'begun').length;

test('rate-limits a handshake flood regardless of its addresses and keys, and barely delays a cluster host', async () => {
  const floods = fc.record({
    addressCount: fc.constantFrom(1, 2, 16, 17, 5000),
    perStep: fc.integer({ min: 20, max: 300 }),
    hasCertificate: fc.boolean(),
    listsHonestAddress: fc.boolean(),
  });
  const holds = fc.property(floods, async ({ addressCount, perStep, hasCertificate, listsHonestAddress }) => {
    const { clock, queue, connect } = setUp();
    const listed = range(15).map((at) => `evil-${at}`);
    const hostile = memberAt('hostile', ...listed, listsHonestAddress ? 'good' : 'evil-15');
    queue.setHosts(hostsByAddress([memberAt('honest', 'good'), hostile]));
    const flood: { state: string }[] = [];
    for (let step = 0; step < 20; step += 1) {
      const honest = connect('good', 'honest');
      for (let i = 0; i < perStep; i += 1)
        flood.push(connect(`evil-${flood.length % addressCount}`, hasCertificate ? 'hostile' : undefined));
      await clock.advance(125);
      expect(honest.state).toBe('begun');
    }
    expect(begun(flood)).toBeLessThanOrEqual(2 * 128 + 32 + 2.5 * (2 * 20 + 4));
  });
  await fc.assert(holds, { numRuns: propertyRuns(20) });
});

test('delays a new host only briefly during a handshake flood from one address', async () => {
  const { clock, connect } = setUp();
  for (const _ of range(2000)) connect('stranger');
  const joining = connect('new');
  for (const _ of range(2000)) connect('stranger');
  await clock.advance(150);
  expect(joining.state).toBe('begun');
});

test.for(['new', 'known'])(
  'does not throttle the handshakes of 1,000 %s hosts, even during a flood from one address',
  async (kind) => {
    const { clock, queue, connect } = setUp();
    const members = range(1000).map((at) => memberAt(`peer-${at}`, `host-${at}`));
    if (kind === 'known') queue.setHosts(hostsByAddress([...members, memberAt('hostile', 'evil')]));
    for (const _ of range(2000)) connect('evil');
    const hosts = range(1000).map((at) => connect(`host-${at}`, `peer-${at}`));
    await clock.advance(1000);
    expect(begun(hosts)).toBe(1000);
  },
);

test("treats a host's data addresses and previous source addresses as known during a flood", async () => {
  const { clock, queue, connect } = setUp();
  connect('nat', 'behind-nat');
  await clock.advance(1);
  queue.setHosts(hostsByAddress([{ ...memberAt('honest'), dataAddresses: ['[fd00::7]:4748'] }]));
  for (const at of range(2000)) connect(`stranger-${at}`);
  expect(begun([connect('fd00::7', 'honest'), connect('nat', 'behind-nat')])).toBe(2);
});

test('does not charge closed connections to the rate limit, and drops queued handshakes on close', () => {
  const { queue, connect } = setUp();
  for (const _ of range(500)) connect('stranger', undefined, false);
  const open = range(129).map(() => connect('stranger'));
  queue.close();
  expect(open.map(({ state }) => state)).toEqual([...range(128).map(() => 'begun'), 'dropped']);
});
