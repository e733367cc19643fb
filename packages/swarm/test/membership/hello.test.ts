import type { PeerId } from '@quarry/content';
import { createSeededRandom, createVirtualClock, silentLogger } from '@quarry/runtime';
import { expect, test } from 'vitest';
import { createMemoryHub } from '../memory/memory-network.ts';
import { createMembership } from '../../src/membership/membership.ts';
import { isFirstOf } from '../../src/membership/neighbours.ts';
import { swarmDefaults } from '../../src/options.ts';
import { protocols } from '../../src/protocol/protocols.ts';

const names = ['12D3KooWa', '12D3KooWb', '12D3KooWc', '12D3KooWd', '12D3KooWe', '12D3KooWf'] as PeerId[];
const [first, ...others] = names as [PeerId, ...PeerId[]];
const noted = (peer: PeerId): readonly [string, PeerId] => [isFirstOf(peer, first) ? 'first' : 'second', peer];
const cases = ['first', 'second'].map(
  (which) => others.map(noted).find(([found]) => found === which) as [string, PeerId],
);

test.for(cases)(
  'who starts after it was connected knows the other at once, also where it is the %s to speak',
  async ([, late]) => {
    const clock = createVirtualClock();
    const random = createSeededRandom(1);
    const hub = createMemoryHub({ clock, random });
    const members = [first, late].map((peer) => {
      const network = hub.join(peer);
      let hellos = 0;
      const counting = {
        ...network,
        request: (...args: Parameters<typeof network.request>) => {
          if (args[1] === protocols.hello) hellos += 1;
          return network.request(...args);
        },
      };
      const membership = createMembership(
        { network: counting, clock, random, logger: silentLogger, trustsSeeder: () => true },
        swarmDefaults,
      );
      const events = { peerReady() {}, peerLost() {}, memberGone() {}, membersChanged() {}, newcomer() {} };
      return { network, membership, start: () => membership.start(events), hellos: () => hellos };
    });
    const [one, other] = members as [(typeof members)[0], (typeof members)[0]];
    one.start();
    const dialled = other.network.dial(first, []);
    await clock.advance(100);
    await dialled;
    other.start();
    await clock.advance(50);
    expect([[...one.membership.ready().keys()], [...other.membership.ready().keys()]]).toEqual([[late], [first]]);
    // Met again, one of the two says hello, and the other need not.
    const before = one.hellos() + other.hellos();
    other.network.hangUp(first);
    await clock.advance(10);
    const again = one.network.dial(late, []);
    await clock.advance(3000);
    await again;
    expect(one.membership.ready().size).toBe(1);
    expect(one.hellos() + other.hellos() - before).toBe(1);
    await Promise.all([one.membership.stop(), other.membership.stop(), clock.advance(1000)]);
  },
);
