import * as fc from 'fast-check';
import { expect, test } from 'vitest';
import { EventQueue } from '../../src/engine/event-queue.ts';
import { FlowNetwork, Link } from '../../src/engine/flow-network.ts';

/** Runs the flows from time 0 to completion, and returns the time at which each one finishes. */
function endsOf(flows: readonly { readonly links: readonly Link[]; readonly bytes: number }[]): number[] {
  const queue = new EventQueue();
  const net = new FlowNetwork(queue, 1e8);
  const ends = flows.map(() => Infinity);
  for (const [at, { links, bytes }] of flows.entries()) {
    let left = bytes;
    const move = (moved: number): void => {
      entry.isRemoved = (left -= moved) < 0.01;
      if (entry.isRemoved) ends[at] = queue.nowMs;
    };
    const entry = net.add({ links, sendableBytes: () => left, move });
  }
  while (queue.runNext(1e6));
  return ends;
}

const near = (ms: number): unknown => expect.toSatisfy((value: number) => value >= ms - 1e-6 && value <= ms + 10);

test('shares a link equally between flows, and redistributes the bandwidth when one finishes', () => {
  const links = [new Link(1e7)];
  expect(endsOf([1e6, 3e6].map((bytes) => ({ links, bytes })))).toEqual([near(200), near(400)]);
});

test('gives a flow the bandwidth that another flow cannot use because of a bottleneck elsewhere', () => {
  const shared = new Link(1e7);
  const slow = { links: [shared, new Link(1e6)], bytes: 1e6 };
  expect(endsOf([slow, { links: [shared], bytes: 4.5e6 }])).toEqual([near(1000), near(500)]);
});

test('queues messages on a link, and deducts their bytes from the bandwidth available to flows', () => {
  const link = new Link(1e7);
  expect([link.send(1e6, 0), link.send(1e6, 50)]).toEqual([100, 200]);
  expect(endsOf([{ links: [link], bytes: 1e6 }])).toEqual([near(300)]);
});

test("never exceeds a link's rate, and never runs a flow much slower than its fair share", async () => {
  const flow = fc.record({ path: fc.uniqueArray(fc.nat(4), { minLength: 1, maxLength: 3 }), bytes: fc.nat(4e6) });
  const rates = fc.array(fc.integer({ min: 1e6, max: 1e8 }), { minLength: 5, maxLength: 5 });
  await fc.assert(
    fc.property(rates, fc.array(flow, { maxLength: 8 }), (speeds, specs) => {
      const links = speeds.map((rate) => new Link(rate));
      const flows = specs.map(({ path, bytes }) => ({ links: path.map((at) => links[at] as Link), bytes: bytes + 1 }));
      const ends = endsOf(flows);
      const usersOf = (link: Link): number[] => [...flows.keys()].filter((at) => flows[at]?.links.includes(link));
      for (const link of links) {
        const lastMs = Math.max(0, ...usersOf(link).map((at) => ends[at] ?? 0));
        expect(link.flowBytes).toBeLessThanOrEqual((link.bytesPerSecond * lastMs) / 1000 + 1);
      }
      for (const [at, { links: path, bytes }] of flows.entries()) {
        const share = Math.min(...path.map((link) => link.bytesPerSecond / usersOf(link).length));
        expect(ends[at]).toBeLessThanOrEqual((1000 * bytes) / share + 10);
      }
    }),
    { numRuns: 60 },
  );
});
