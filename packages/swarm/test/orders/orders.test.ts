// Orders of an operator to the whole cluster, and requests to one member.
import type { PeerId } from '@quarry/content';
import { afterEach, describe, expect, test } from 'vitest';
import { isSameKey } from '../../src/images/record-index.ts';
import { signerOf, createPrivateWorld } from '../images/private-world.ts';
import type { MemberNode, PrivateWorld } from '../images/private-world.ts';
import type { SwarmHandlers } from '../../src/options.ts';
import { encodeOrder, encodeOrders, signOrder } from '../../src/protocol/operator-messages.ts';
import type { OrderWord } from '../../src/protocol/operator-messages.ts';
import { protocols, topics } from '../../src/protocol/protocols.ts';

let world: PrivateWorld;
afterEach(() => world.close());

const budget = (bytesPerSecond: number): OrderWord => ({ kind: 'budget', budget: { bytesPerSecond, reads: Infinity } });
const OPERATOR = 7;

interface Follower extends MemberNode {
  readonly followed: OrderWord[];
}

/** A member that accepts orders of the operator's seeder by default. */
async function addFollower(
  bootstrap: readonly MemberNode[],
  handlers: Partial<SwarmHandlers> = {},
  trusted: readonly number[] = [OPERATOR],
): Promise<Follower> {
  const followed: OrderWord[] = [];
  const node = await world.add({
    bootstrap,
    handlers: {
      trustsOrders: (key) => trusted.some((seed) => isSameKey(key, signerOf(seed).publicKey)),
      onOrder: async ({ word }) => void followed.push(word),
      ...handlers,
    },
  });
  return { ...node, followed };
}

async function start(seed: number): Promise<{ operator: MemberNode; followers: Follower[] }> {
  world = createPrivateWorld(seed);
  const operator = await world.add({ seed: OPERATOR, options: { role: 'seeder' } });
  const followers = [await addFollower([operator]), await addFollower([operator]), await addFollower([operator])];
  await world.clock.advance(4000);
  return { operator, followers };
}

describe('an order', () => {
  test('is followed by every member within a second, and its issuer hears by whom', async () => {
    const { operator, followers } = await start(1);
    const issuing = operator.swarm.issueOrder(budget(3e6));
    await world.clock.advance(1000);
    const report = await issuing;
    for (const { followed } of followers) expect(followed).toEqual([budget(3e6)]);
    expect(report.taken.toSorted()).toEqual(followers.map(({ peer }) => peer).toSorted());
    expect(report.notTaken).toEqual([]);
  });

  test('of an untrusted member is followed by no node', async () => {
    const { operator, followers } = await start(2);
    const [rogue, ...others] = followers;
    const report = await world.until(rogue?.swarm.issueOrder(budget(1)) ?? Promise.reject(), 5000);
    expect(report.taken).toEqual([]);
    expect(report.notTaken).toContain(operator.peer);
    await world.clock.advance(3000);
    for (const { followed } of others) expect(followed).toEqual([]);
  });

  test('that was changed on its way is followed by nobody', async () => {
    const { followers } = await start(3);
    const [relay, ...others] = followers;
    const genuine = await signOrder({ word: budget(3e6), issuedAtMs: 1e12 }, signerOf(OPERATOR));
    const forged = encodeOrder({ ...genuine, word: budget(9e9) });
    await relay?.network.publish(topics.orders, forged);
    await world.clock.advance(3000);
    for (const { followed } of others) expect(followed).toEqual([]);
  });

  test('that was forged makes a node ignore the rest of the message', async () => {
    const { followers } = await start(9);
    const [relay, other] = followers as [Follower, Follower];
    const genuine = await signOrder({ word: budget(3e6), issuedAtMs: 1e12 }, signerOf(OPERATOR));
    const bytes = encodeOrders([{ ...genuine, word: budget(9e9) }, genuine]);
    const sending = relay.network.request(other.peer, protocols.orders, bytes, { maxBytes: 1e6 });
    await expect(world.until(sending, 5000)).rejects.toMatchObject({ code: 'SWARM_UNREACHABLE' });
    expect(other.followed).toEqual([]);
  });

  test('reaches a node that was away, even if its issuer has left', async () => {
    const { operator, followers } = await start(4);
    await world.until(operator.swarm.issueOrder(budget(3e6)), 5000);
    await operator.swarm.close();
    await operator.network.close();
    const late = await addFollower(followers);
    await world.clock.advance(6000);
    expect(late.followed).toEqual([budget(3e6)]);
  });

  test('that is older than the one that counts is not followed when it comes late', async () => {
    const { operator, followers } = await start(5);
    const early = await signOrder({ word: budget(8e6), issuedAtMs: 1 }, signerOf(OPERATOR));
    await world.until(operator.swarm.issueOrder(budget(3e6)), 5000);
    await operator.network.publish(topics.orders, encodeOrder(early));
    await world.clock.advance(3000);
    for (const { followed } of followers) expect(followed).toEqual([budget(3e6)]);
  });

  test('counts after one that was given by a clock that is ahead', async () => {
    world = createPrivateWorld(6);
    const ahead = await signOrder({ word: budget(8e6), issuedAtMs: 9e15 }, signerOf(OPERATOR));
    const node = await addFollower([], {
      trustsOrders: () => true,
      onOrder: async () => {},
      earlierOrders: [ahead],
    });
    const { order } = await world.until(node.swarm.issueOrder(budget(3e6)), 5000);
    expect(order.issuedAtMs).toBe(9e15 + 1);
  });

  test('that a node cannot apply is not passed on by it, and is applied when it arrives again', async () => {
    world = createPrivateWorld(8);
    const operator = await world.add({ seed: OPERATOR, options: { role: 'seeder' } });
    let isFull = true;
    const done: OrderWord[] = [];
    const full = await addFollower([operator], {
      trustsOrders: () => true,
      onOrder: async ({ word }) => {
        if (isFull) throw new Error('no room for the audit log');
        done.push(word);
      },
    });
    await world.clock.advance(4000);
    const report = await world.until(operator.swarm.issueOrder(budget(3e6)), 5000);
    expect(report.notTaken).toEqual([full.peer]);
    isFull = false;
    full.network.hangUp(operator.peer);
    await world.clock.advance(20_000);
    expect(done).toEqual([budget(3e6)]);
  });
});

describe('a request to one member', () => {
  test('is answered by it, and refused by a node without a handler', async () => {
    world = createPrivateWorld(9);
    const asker = await world.add({ seed: OPERATOR });
    const heard: PeerId[] = [];
    const answerer = await addFollower([asker], {
      onMemberRequest: async ({ peer, bytes }) => {
        heard.push(peer);
        return new Uint8Array([...bytes].reverse());
      },
    });
    const deaf = await addFollower([asker]);
    await world.clock.advance(4000);
    const asked = world.until(asker.swarm.askMember(answerer.peer, new Uint8Array([1, 2, 3])), 3000);
    expect(await asked).toEqual(new Uint8Array([3, 2, 1]));
    expect(heard).toEqual([asker.peer]);
    await expect(world.until(asker.swarm.askMember(deaf.peer, new Uint8Array([1])), 3000)).rejects.toMatchObject({
      code: 'SWARM_REFUSED',
    });
  });
});
