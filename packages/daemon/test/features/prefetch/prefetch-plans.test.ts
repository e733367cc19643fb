// Plans that bring images to nodes: watched, cancelled, killed and resumed, and never faster than they may be.
import { mkdtemp, readdir, rm, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { imageRef, manifestId } from '@quarry/content';
import type { ImageRecord, Manifest, ManifestId } from '@quarry/content';
import { CodedError, createSeededRandom, createVirtualClock, silentLogger } from '@quarry/runtime';
import type { VirtualClock } from '@quarry/runtime';
import { afterEach, beforeEach, describe, expect, test } from 'vitest';
import type { ReplicaAnswer, ReplicaState } from '../../../src/cluster/peer-calls.ts';
import { coverageOf } from '../../../src/features/prefetch/api.ts';
import type { PrefetchedNode, PrefetchReport } from '../../../src/features/prefetch/api.ts';
import { createPlanFiles } from '../../../src/features/prefetch/plan-file.ts';
import { createPrefetchPlans } from '../../../src/features/prefetch/prefetch-plans.ts';
import type { PrefetchPlans } from '../../../src/features/prefetch/prefetch-plans.ts';
import { createMetrics } from '../../../src/metrics/metrics.ts';
import { memberOf } from '../../support/member.ts';

let directory: string;
beforeEach(async () => {
  directory = await mkdtemp(join(tmpdir(), 'quarry-plans-'));
});
afterEach(() => rm(directory, { recursive: true, force: true }));

const imageOf = (name: string): { record: ImageRecord; manifest: Manifest } => ({
  record: { ref: imageRef(name), imageBytes: 100 } as ImageRecord,
  manifest: { id: manifestId((name === 'base' ? 'ab' : 'cd').repeat(32)) } as Manifest,
});
const everywhere = { images: ['base'], nodes: [], zones: [], percent: 100 };
const complete: ReplicaState = { kind: 'complete', wantedBytes: 100, presentBytes: 100 };
const fetching: ReplicaState = { kind: 'fetching', wantedBytes: 100, presentBytes: 50 };

class TestError extends CodedError<string> {}

/** A member as the test wants it; a state is what it answers to one look, the last one for ever. */
interface TestMember {
  readonly answer?: ReplicaAnswer;
  /** Answers nothing to being asked, though it may have heard. */
  readonly isMute?: boolean;
  readonly states: (ReplicaState | Error | undefined)[];
  /** What it does with a release. */
  readonly steer?: () => boolean;
}

interface Said {
  readonly peer: string;
  readonly what: 'hold' | 'release';
  readonly manifest: ManifestId;
}

interface Subject {
  readonly clock: VirtualClock;
  readonly plans: PrefetchPlans;
  readonly said: Said[];
  /** Lets virtual seconds pass until the work is done. */
  run<T>(work: Promise<T>): Promise<T>;
}

function subject(members: Readonly<Record<string, TestMember>>, find = async (name: string) => imageOf(name)): Subject {
  const clock = createVirtualClock();
  const said: Said[] = [];
  const steer = (peer: string, of: Omit<Said, 'peer'>): boolean => {
    const heeds = members[peer]?.steer?.() ?? true;
    said.push({ peer, ...of });
    return heeds;
  };
  const files = createPlanFiles({ logger: silentLogger }, directory);
  const diskWork: Promise<unknown>[] = [];
  const tracked = <T>(work: Promise<T>): Promise<T> => {
    diskWork.push(work);
    return work;
  };
  const plans = createPrefetchPlans({
    clock,
    random: createSeededRandom(3),
    logger: silentLogger,
    metrics: createMetrics(),
    files: {
      load: () => tracked(files.load()),
      save: (plan) => tracked(files.save(plan)),
      remove: (id) => tracked(files.remove(id)),
    },
    find,
    swarm: {
      members: () => Object.keys(members).map((peer) => memberOf(peer, peer.slice(0, 1))),
      async requestReplica(peer, { manifest }, { signal } = {}) {
        said.push({ peer, what: 'hold', manifest: manifest.id });
        if (members[peer]?.isMute) await clock.sleep(3_600_000, { signal });
        return members[peer]?.answer ?? { kind: 'accepted' };
      },
      async replicaStatus(peer) {
        const states = members[peer]?.states ?? [];
        const next = states.length > 1 ? states.shift() : states[0];
        if (next instanceof Error) throw next;
        return next;
      },
      releaseReplica: async (peer, manifest) => steer(peer, { what: 'release', manifest }),
    },
  });
  return {
    clock,
    plans,
    said,
    async run(work) {
      let isDone = false;
      void work.then(
        () => (isDone = true),
        () => (isDone = true),
      );
      for (let i = 0; i < 2000 && !isDone; i += 1) {
        await Promise.allSettled(diskWork.splice(0)); // virtual time stands still while the disk works
        await clock.advance(250);
      }
      return work;
    },
  };
}

async function prefetch(of: Subject, onProgress?: (report: PrefetchReport) => void): Promise<PrefetchReport> {
  const id = await of.plans.start(everywhere, {});
  return of.run(of.plans.watch(id, { onProgress }));
}

describe('a prefetch plan', () => {
  test('ends when every node has the image, and shows what is where meanwhile', async () => {
    const nodes = subject({ a1: { states: [fetching, complete] }, b1: { states: [fetching, fetching, complete] } });
    const seen: number[] = [];
    const report = await prefetch(nodes, ({ coverage: [first] }) => void seen.push(first?.all ?? -1));
    expect(report.state).toBe('complete');
    expect(report.nodes.map(({ state }) => state)).toEqual(['complete', 'complete']);
    expect(report.coverage).toEqual([{ image: 'base', all: 1, zones: { a: 1, b: 1 } }]);
    expect([...new Set(seen)]).toEqual([0, 0.5, 0.75, 1]);
    expect(nodes.plans.list()).toMatchObject([{ id: report.id, state: 'complete', tasks: 2, complete: 2 }]);
  });

  test('goes on without nodes that refuse, fail again and again, or fall silent', async () => {
    const failed: ReplicaState = { kind: 'failed', wantedBytes: 100, presentBytes: 30 };
    const nodes = subject({
      a1: { answer: { kind: 'refused', reason: 'full' }, states: [] },
      a2: { states: [failed] },
      a3: { states: [new Error('gone')] },
      a4: { states: [complete] },
      a5: { states: [failed, undefined, complete] },
    });
    const { state, nodes: reached, coverage: covered } = await prefetch(nodes);
    expect(state).toBe('incomplete');
    expect(Object.fromEntries(reached.map((node) => [node.peer, [node.state, node.reason]]))).toEqual({
      a1: ['refused', 'full'],
      a2: ['failed', 'look at its log'],
      a3: ['unreachable', 'no answer for 30 s'],
      a4: ['complete', undefined],
      a5: ['complete', undefined],
    });
    expect(covered[0]?.all).toBeCloseTo(230 / 500);
  });

  test('names the members when one is asked for that is not there, and is not kept', async () => {
    const { plans } = subject({ a1: { states: [complete] } });
    await expect(plans.start({ ...everywhere, zones: ['z'] }, {})).rejects.toMatchObject({
      code: 'DAEMON_BAD_REQUEST',
      message: expect.stringContaining('a1 (a)'),
    });
    expect(plans.list()).toEqual([]);
    expect(await readdir(directory)).toEqual([]);
  });

  test('is refused where there is no node, instead of being complete at once', async () => {
    await expect(subject({}).plans.start(everywhere, {})).rejects.toMatchObject({ code: 'DAEMON_NO_NODES' });
  });

  test('goes on when its watcher leaves', async () => {
    const nodes = subject({ a1: { states: [fetching, fetching, fetching, complete] } });
    const leaving = new AbortController();
    const id = await nodes.plans.start(everywhere, {});
    const watching = nodes.plans.watch(id, { signal: leaving.signal });
    leaving.abort(new Error('enough'));
    await expect(watching).rejects.toThrow('enough');
    expect((await nodes.run(nodes.plans.watch(id, {}))).state).toBe('complete');
  });

  test('that is cancelled tells the nodes to stop, the silent again, and leaves what is complete', async () => {
    let silent = 2;
    const steer = (): boolean => {
      silent -= 1;
      if (silent >= 0) throw new TestError('SWARM_UNREACHABLE', 'not now');
      return true;
    };
    const nodes = subject({
      a1: { states: [complete] },
      a2: { states: [fetching] },
      a3: { states: [fetching], steer },
    });
    const id = await nodes.plans.start(everywhere, {});
    const seen = new Promise<void>((resolve) => {
      void nodes.plans.watch(id, { onProgress: (report) => report.nodes[0]?.state === 'complete' && resolve() });
    });
    await nodes.run(seen);
    const report = await nodes.run(nodes.plans.cancel(id));
    expect(report.state).toBe('cancelled');
    expect(report.nodes.map(({ peer, state }) => [peer, state])).toEqual([
      ['a1', 'complete'],
      ['a2', 'cancelled'],
      ['a3', 'fetching'],
    ]);
    const last = await nodes.run(nodes.plans.watch(id, {}));
    expect(last.nodes[2]?.state).toBe('cancelled');
    expect(nodes.said.filter(({ what }) => what === 'release').map(({ peer }) => peer)).toEqual(['a2', 'a3']);
    await nodes.plans.resume(id);
    expect(nodes.plans.list()[0]?.state).toBe('running');
    await nodes.plans.close();
  });

  test('that is cancelled while a node is being asked tells it to stop all the same', async () => {
    const nodes = subject({ a1: { states: [fetching], isMute: true } });
    const id = await nodes.plans.start(everywhere, {});
    while (nodes.said.length === 0) await nodes.run(Promise.resolve());
    expect((await nodes.run(nodes.plans.cancel(id))).nodes[0]?.state).toBe('cancelled');
    expect(nodes.said.map(({ what }) => what)).toEqual(['hold', 'release']);
  });

  test('counts a node as asked if only its answer was lost', async () => {
    const nodes = subject({ a1: { states: [fetching, complete], isMute: true } });
    expect((await prefetch(nodes)).state).toBe('complete');
    expect(nodes.said).toHaveLength(1);
  });

  test('continues after a restart, and does not ask nodes that have the image', async () => {
    const first = subject({ a1: { states: [complete] }, b1: { states: [fetching] } });
    const id = await first.plans.start(everywhere, {});
    const seen = new Promise<void>((resolve) => {
      void first.plans
        .watch(id, { onProgress: (report) => report.nodes[0]?.state === 'complete' && resolve() })
        .catch(() => {});
    });
    await first.run(seen);
    await first.plans.close(); // as a kill leaves it: what was to be kept was kept before
    const second = subject({ a1: { states: [] }, b1: { states: [fetching, complete] } });
    await second.plans.open();
    const report = await second.run(second.plans.watch(id, {}));
    expect(report.state).toBe('complete');
    expect(second.said.filter(({ peer }) => peer === 'a1')).toEqual([]);
  });

  test('that was being cancelled when its daemon was killed is cancelled by the next', async () => {
    const stuck = (): boolean => {
      throw new TestError('SWARM_UNREACHABLE', 'not now');
    };
    const first = subject({ a1: { states: [fetching], steer: stuck } });
    const id = await first.plans.start(everywhere, {});
    await first.run(
      new Promise<void>((resolve) => {
        void first.plans.watch(id, { onProgress: ({ nodes: [node] }) => node?.state === 'fetching' && resolve() });
      }),
    );
    await first.run(first.plans.cancel(id));
    await first.plans.close();
    const second = subject({ a1: { states: [fetching] } });
    await second.plans.open();
    expect((await second.run(second.plans.watch(id, {}))).nodes[0]?.state).toBe('cancelled');
    expect(second.said).toMatchObject([{ peer: 'a1', what: 'release' }]);
  });

  test('is passed over where its file is broken, and the file is left for the operator', async () => {
    await writeFile(join(directory, 'half.json'), '{"version":1,"id":"half","tasks":[');
    await writeFile(join(directory, 'other.json'), '{"version":2,"id":"other"}');
    const { plans } = subject({});
    await plans.open();
    expect(plans.list()).toEqual([]);
    expect((await readdir(directory)).toSorted()).toEqual(['half.json', 'other.json']);
    expect(() => plans.show('half')).toThrow(expect.objectContaining({ code: 'DAEMON_PLAN_NOT_FOUND' }));
  });
});

test('coverage counts reported bytes, in total and by zone, and is complete if nothing is needed', () => {
  const node = (peer: string, zone: string, presentBytes: number, wantedBytes: number): PrefetchedNode => ({
    image: 'i',
    peer: memberOf(peer).peer,
    zone,
    state: 'fetching',
    wantedBytes,
    presentBytes,
  });
  expect(coverageOf([node('1', 'a', 10, 100), node('2', 'a', 30, 300), node('3', 'b', 0, 0)])).toEqual([
    { image: 'i', all: 0.1, zones: { a: 0.1, b: 1 } },
  ]);
});

test('a plan whose image is gone after a restart shows the message of the error', async () => {
  const members = { a1: { states: [fetching] } };
  const before = subject(members);
  const id = await before.plans.start(everywhere, {});
  await before.plans.close();
  const after = subject(members, () => Promise.reject(new TestError('DAEMON_IMAGE_NOT_FOUND', 'no host has it')));
  await after.plans.open();
  const { nodes } = await after.run(after.plans.watch(id, {}));
  expect(nodes).toMatchObject([{ state: 'failed', reason: 'no host has it' }]);
});
