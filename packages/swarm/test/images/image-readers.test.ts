// One node reads an image from its origin, and the others wait for it. When it dies, the next one reads.
import { domain, imageLocator, imageSecret, makeImageProof } from '@quarry/content';
import type { FinishedPack, ImageKey, ImageLocator, PeerId, ReadTurn } from '@quarry/content';
import { afterEach, beforeEach, describe, expect, test } from 'vitest';
import { chooseReader, rankDeciders } from '../../src/images/reader-choice.ts';
import type { ChosenSwarmOptions } from '../../src/options.ts';
import { protocols } from '../../src/protocol/protocols.ts';
import { decodeReaderAnswer, encodeReaderAnswer, encodeReaderAsk } from '../../src/protocol/reader-messages.ts';
import type { ReaderAnswer } from '../../src/protocol/reader-messages.ts';
import { fill, makePack } from '../swarm/memory-world.ts';
import { createPrivateWorld, imageOf } from './private-world.ts';
import type { MemberNode, PrivateWorld } from './private-world.ts';

let world: PrivateWorld;
beforeEach(() => {
  world = createPrivateWorld(1);
});
afterEach(() => world.close());

const image = imageOf('private');
const [a, b, c] = ['a', 'b', 'c'] as PeerId[] as [PeerId, PeerId, PeerId];

interface Waiting {
  readonly node: MemberNode;
  readonly packs: FinishedPack[];
  turn: ReadTurn | undefined;
  leave(): void;
}

/** The node wants the image, as a gateway does that Glance has let read it. */
function want(node: MemberNode, { key } = image, packsArrive = true): Waiting {
  const leaving = new AbortController();
  const waiting: Waiting = { node, packs: [], turn: undefined, leave: () => leaving.abort(new Error('found')) };
  const options = {
    signal: leaving.signal,
    onPack: (pack: FinishedPack): void => void waiting.packs.push(pack),
    arrivedBytes: () => (packsArrive ? waiting.packs.length : 0),
  };
  node.swarm.awaitTurn(key, options).then(
    (turn) => (waiting.turn = turn),
    () => {},
  );
  return waiting;
}

async function members(
  count: number,
  { withSeeder, options }: { readonly withSeeder: boolean; readonly options?: ChosenSwarmOptions },
): Promise<MemberNode[]> {
  const first = await world.add({ options: { ...options, role: withSeeder ? 'seeder' : 'node' } });
  const nodes = withSeeder ? [] : [first];
  while (nodes.length < count) nodes.push(await world.add({ bootstrap: [first], ...(options && { options }) }));
  await world.clock.advance(5000);
  return nodes;
}

const readersOf = (all: readonly Waiting[]): Waiting[] => all.filter(({ turn }) => turn !== undefined);

describe('who reads', () => {
  test('is the first node that asked, until another one gives up on it', () => {
    expect(chooseReader(undefined, { asker: a, instead: undefined })).toBe(a);
    expect(chooseReader(a, { asker: b, instead: undefined })).toBe(a);
    expect(chooseReader(a, { asker: b, instead: a })).toBe(b);
    expect(chooseReader(b, { asker: c, instead: a })).toBe(b);
  });

  test('is not a member that was replaced a short while ago', async () => {
    const [first, second, third] = (await members(3, { withSeeder: true })) as [MemberNode, MemberNode, MemberNode];
    const decider = first.swarm.status().members.find(({ role }) => role === 'seeder')?.peer as PeerId;
    const ask = async ({ network }: MemberNode, instead?: MemberNode): Promise<ReaderAnswer> => {
      const bytes = encodeReaderAsk({ kind: 'who', locator: imageLocator(image.key), instead: instead?.peer });
      const answering = network.request(decider, protocols.reader, bytes, { maxBytes: 1000 });
      return decodeReaderAnswer(await world.until(answering, 5000));
    };
    expect(await ask(first)).toEqual({ kind: 'reader', peer: first.peer });
    expect(await ask(second, first)).toEqual({ kind: 'reader', peer: second.peer });
    expect(await ask(first, second)).toEqual({ kind: 'reader', peer: second.peer });
    expect(await ask(third, second)).toEqual({ kind: 'reader', peer: third.peer });
    await world.clock.advance(60_000);
    expect(await ask(first, third)).toEqual({ kind: 'reader', peer: first.peer });
  });

  test('is decided by a seeder where there is one, and by the same member for all', () => {
    const locator = 'f'.repeat(64) as ImageLocator;
    const all = [a, b, c].map((peer) => ({ peer, isSeeder: peer === b }));
    expect(rankDeciders(all, locator)[0]).toBe(b);
    expect(rankDeciders(all.toReversed(), locator)).toEqual(rankDeciders(all, locator));
  });

  test.for([true, false])('is one of eight nodes that ask at once (with a seeder: %s)', async (withSeeder) => {
    const waiting = (await members(8, { withSeeder })).map((node) => want(node));
    await world.clock.advance(10_000);
    expect(readersOf(waiting)).toHaveLength(1);
  });

  test('is every node that asks for an image that was withdrawn, because none will publish it', async () => {
    const nodes = await members(3, { withSeeder: true });
    await nodes[0]?.swarm.withdraw(image.key);
    await world.clock.advance(5000);
    const waiting = nodes.map((node) => want(node));
    await world.clock.advance(5000);
    expect(readersOf(waiting)).toHaveLength(3);
  });

  test('is one for each image', async () => {
    const nodes = await members(2, { withSeeder: true });
    const waiting = nodes.map((node, i) => want(node, imageOf(`private ${i}`)));
    await world.clock.advance(1000);
    expect(readersOf(waiting)).toHaveLength(2);
  });

  test('is one of two callers on the same node', async () => {
    const [node] = await members(1, { withSeeder: true });
    const waiting = [want(node as MemberNode), want(node as MemberNode)];
    await world.clock.advance(10_000);
    const [reader] = readersOf(waiting);
    expect(readersOf(waiting)).toHaveLength(1);
    reader?.turn?.end({ isPublished: false });
    await world.clock.advance(10_000);
    expect(readersOf(waiting)).toHaveLength(2);
  });
});

describe('the next node reads, and only one', () => {
  const begin = async (
    options: ChosenSwarmOptions = {},
  ): Promise<{ readonly reader: Waiting; readonly others: Waiting[] }> => {
    const waiting = (await members(6, { withSeeder: true, options })).map((node) => want(node));
    await world.clock.advance(2000);
    const [reader] = readersOf(waiting);
    if (!reader) throw new Error('no node reads the image');
    return { reader, others: waiting.filter((one) => one !== reader) };
  };

  test('when the reader dies', async () => {
    const { reader, others } = await begin();
    await reader.node.swarm.close();
    await reader.node.network.close();
    await world.clock.advance(30_000);
    expect(readersOf(others)).toHaveLength(1);
  });

  test('when the read fails', async () => {
    const { reader, others } = await begin();
    reader.turn?.end({ isPublished: false });
    await world.clock.advance(10_000);
    expect(readersOf(others)).toHaveLength(1);
  });

  test('when the reader claims progress but finishes no pack, and a third one a minute later', async () => {
    const { reader, others } = await begin();
    for (const [ms, count] of [
      [10_000, 0],
      [10_000, 1],
      [50_000, 1],
      [20_000, 2],
      [200_000, 2],
    ] as const) {
      for (let left = ms; left > 0; left -= 1000) {
        reader.turn?.progress([]);
        await world.clock.advance(1000);
      }
      expect(readersOf(others)).toHaveLength(count);
    }
  });

  test('not for a minute while the reader may be waiting for the origin budget', async () => {
    const { others } = await begin({ originReads: 1 });
    await world.clock.advance(65_000);
    expect(readersOf(others)).toHaveLength(0);
    await world.clock.advance(20_000);
    expect(readersOf(others)).toHaveLength(1);
  });

  test('when the reader stands still after its first packs', async () => {
    const { reader, others } = await begin();
    const packs = [makePack(16, 1, domain('project:p1')), makePack(16, 2, domain('project:p1'))];
    for (const pack of packs) {
      await fill(reader.node.store, pack);
      reader.turn?.progress(packs.slice(0, packs.indexOf(pack) + 1).map(({ descriptor }) => descriptor.id));
      await world.clock.advance(10_000);
    }
    expect(readersOf(others)).toHaveLength(0);
    await world.clock.advance(10_000);
    expect(readersOf(others)).toHaveLength(1);
  });

  test('when nothing of the packs that the reader names arrives', async () => {
    const [reader, other] = (await members(2, { withSeeder: true })) as [MemberNode, MemberNode];
    const claiming = want(reader);
    await world.clock.advance(2000);
    const waiting = want(other, image, false);
    for (let i = 1; i <= 20; i += 1) {
      const pack = makePack(1, i, domain('project:p1'));
      await fill(reader.store, pack);
      claiming.turn?.progress([...reader.store.inventory()].map(({ pack: id }) => id));
      await world.clock.advance(1000);
    }
    expect(waiting.packs.length).toBeGreaterThan(10);
    expect(waiting.turn).toBeDefined();
  });

  test('not when the image has been published: the others are finding it', async () => {
    const { reader, others } = await begin();
    reader.turn?.end({ isPublished: true });
    await world.clock.advance(10_000);
    expect(readersOf(others)).toHaveLength(0);
  });
});

describe('with a broken member that decides who reads', () => {
  /** Nodes without a seeder. The member that all of them ask answers each question with `answer`. */
  const ask = async (answer: (asker: PeerId, count: number) => PeerId): Promise<Waiting[]> => {
    const all = await members(8, { withSeeder: false });
    const ranked = rankDeciders(
      all.map(({ peer }) => ({ peer, isSeeder: false })),
      imageLocator(image.key),
    );
    const broken = all.find(({ peer }) => peer === ranked[0]) as MemberNode;
    let count = 0;
    broken.network.handle(protocols.reader, { maxRequestBytes: 1000 }, async ({ peer }) => {
      count += 1;
      return encodeReaderAnswer({ kind: 'reader', peer: answer(peer, count) });
    });
    return all.filter((node) => node !== broken).map((node) => want(node));
  };

  test('that names members that do not exist, one node reads half a minute later', async () => {
    const waiting = await ask((_, count) => `nobody-${count}` as PeerId);
    await world.clock.advance(30_000);
    expect(readersOf(waiting)).toHaveLength(1);
  });

  test('that names each node that asks, only one reads', async () => {
    const waiting = await ask((asker) => asker);
    await world.clock.advance(10_000);
    expect(readersOf(waiting)).toHaveLength(1);
  });
});

describe('while a node reads', () => {
  const pack = makePack(16, 1, domain('project:p1'));

  test('those that wait are told of each finished pack, once, and can fetch it', async () => {
    const [first, second] = (await members(2, { withSeeder: true })) as [MemberNode, MemberNode];
    const reader = want(first);
    await world.clock.advance(1000);
    const other = want(second);
    expect(reader.turn?.isAwaited()).toBe(false);
    await fill(first.store, pack);
    reader.turn?.progress([pack.descriptor.id]);
    await world.clock.advance(10_000);
    expect(reader.turn?.isAwaited()).toBe(true);
    expect(other.packs).toEqual([{ id: pack.descriptor.id, secret: pack.descriptor.secret }]);
    const { id, secret } = other.packs[0] as FinishedPack;
    expect(await world.until(second.swarm.findDescriptor(id, { secret }), 5000)).toEqual(pack.descriptor);
    other.leave();
    await world.clock.advance(20_000);
    expect(reader.turn?.isAwaited()).toBe(false);
  });

  test('a member that does not know the image’s hash is answered as if nobody read the image', async () => {
    const [first, second] = (await members(2, { withSeeder: true })) as [MemberNode, MemberNode];
    const reader = want(first);
    await world.clock.advance(1000);
    await fill(first.store, pack);
    reader.turn?.progress([pack.descriptor.id]);
    const ask = async (key: ImageKey): Promise<ReaderAnswer> => {
      const proof = makeImageProof(imageSecret(key), second.peer, first.peer);
      const bytes = encodeReaderAsk({ kind: 'progress', locator: imageLocator(image.key), proof, knownPacks: 0 });
      const answering = second.network.request(first.peer, protocols.reader, bytes, { maxBytes: 1000 });
      return decodeReaderAnswer(await world.until(answering, 5000));
    };
    expect(await ask(image.key)).toMatchObject({ kind: 'reading', packs: [{ id: pack.descriptor.id }] });
    expect(await ask({ ...image.key, imageBytes: 1 })).toEqual({ kind: 'absent' });
  });
});
