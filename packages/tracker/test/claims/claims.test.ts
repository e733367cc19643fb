import { imageLocator } from '@quarry/content';
import type { FinishedPack, ImageKey, ImageRef, PackId, ReadTurn } from '@quarry/content';
import fc from 'fast-check';
import { describe, expect, test } from 'vitest';
import { createClaimsClient } from '../../src/claims/claims-client.ts';
import type { ClaimsDeps } from '../../src/claims/claims-client.ts';
import { claimChannel, MAX_REPORTED_PACKS } from '../../src/claims/claims-messages.ts';
import type { ClaimNotice } from '../../src/claims/claims-messages.ts';
import { serveClaims } from '../../src/claims/claims-service.ts';
import { openReport, sealReport } from '../../src/claims/sealed-report.ts';
import { createWiredHosts } from '../support/wired-hosts.ts';
import type { WiredHost, WiredHosts } from '../support/wired-hosts.ts';

const hash = { algorithm: 'sha256', value: 'ab'.repeat(32) } as const;
const image: ImageKey = { ref: 'image' as ImageRef, imageBytes: 2 ** 30, hash };
const locator = imageLocator(image);
const secret = Buffer.from('a secret of exactly 32 bytes ...');
const packId = (number: number): PackId => number.toString(16).padStart(64, 'c') as PackId;
const NO_REPORT = new Uint8Array(0);

interface Caller {
  turn?: ReadTurn;
  arrivedBytes: number;
  readonly packs: FinishedPack[];
  readonly stop: AbortController;
}
type Host = WiredHost & { wait(): Caller };

function addHost(
  world: WiredHosts,
  { isTrustedSeeder = false, ...more }: Partial<ClaimsDeps> & { isTrustedSeeder?: boolean } = {},
): Host {
  const host = world.add({ isTrustedSeeder });
  const store = { access: () => ({ kind: 'secret', secret }) as const };
  const deps = { ...world, store, limit: () => undefined, isDeleted: () => false, ...more };
  const claims = createClaimsClient(host.client, deps);
  serveClaims(host.tracker);
  const wait = (): Caller => {
    const caller: Caller = { arrivedBytes: 0, packs: [], stop: new AbortController() };
    const onPack = (pack: FinishedPack): void => void caller.packs.push(pack);
    claims.awaitTurn(image, { signal: caller.stop.signal, onPack, arrivedBytes: () => caller.arrivedBytes }).then(
      (turn) => (caller.turn = turn),
      () => {},
    );
    return caller;
  };
  return { ...host, wait };
}

async function startCluster(count: number, deps: Partial<ClaimsDeps> = {}) {
  const world = createWiredHosts();
  const seeder = addHost(world, { isTrustedSeeder: true });
  const nodes = Array.from({ length: count }, () => addHost(world, deps));
  for (const host of [seeder, ...nodes]) host.use(seeder);
  await world.clock.advance(3000);
  return { world, clock: world.clock, seeder, nodes, node: nodes[0] as Host };
}

const readersOf = (callers: readonly Caller[]): Caller[] => callers.filter(({ turn }) => turn);

/** All readers make progress, and their bytes reach all callers. */
async function work({ clock }: WiredHosts, callers: readonly Caller[], seconds: number): Promise<void> {
  for (let second = 0; second < seconds; second += 1) {
    for (const { turn } of callers) turn?.progress([packId(1)]);
    for (const caller of callers) caller.arrivedBytes += caller.packs.length;
    await clock.advance(1000);
  }
}

describe('honest hosts', () => {
  test('have one reader, and exactly one more after each failure or takeover of any kind', async () => {
    const events = fc.array(fc.constantFrom('fails', 'dies', 'takeover'), { maxLength: 3 });
    const property = fc.asyncProperty(events, async (happenings) => {
      const { world, clock, seeder, nodes } = await startCluster(6);
      const seeders = [seeder, addHost(world, { isTrustedSeeder: true })];
      const alive = new Map(nodes.map((node) => [node.wait(), node]));
      for (const event of [...happenings, undefined]) {
        await work(world, [...alive.keys()], 15);
        const readers = readersOf([...alive.keys()]);
        expect(readers).toHaveLength(1);
        const reader = readers[0] as Caller;
        expect(reader.turn?.isAwaited()).toBe(true);
        if (event === 'fails') reader.turn?.end({ isPublished: false });
        if (event === 'dies') alive.get(reader)?.use(undefined);
        if (event !== 'takeover') alive.delete(reader);
        else {
          seeders.reverse();
          for (const host of [seeder, ...nodes]) host.use(undefined);
          await clock.advance(4000);
          // The reader comes last.
          for (const node of [...alive.values()].toReversed()) {
            node.use(seeders[0]);
            await clock.advance(200);
          }
        }
      }
    });
    await fc.assert(property, { numRuns: 12 });
  });

  test('get each pack once, with its secret, which the tracker cannot see', async () => {
    const { world, clock, nodes } = await startCluster(2);
    const [reader, waiter] = nodes.map((node) => node.wait());
    const ids = Array.from({ length: 2 * MAX_REPORTED_PACKS }, (_, number) => packId(number));
    for (let count = 0; count <= ids.length; count += 8) {
      await clock.advance(500);
      reader?.turn?.progress(ids.slice(0, count));
    }
    await clock.advance(500);
    expect(waiter?.packs.map((pack) => [pack.id, Buffer.from(pack.secret ?? [])])).toEqual(
      ids.map((id) => [id, secret]),
    );
    expect(Buffer.concat(world.messages).includes(secret)).toBe(false);
  });

  test('have time to find a published image, and read it if they do not find it', async () => {
    const { world, clock, nodes } = await startCluster(4);
    const [reader, ...waiters] = nodes.map((node) => node.wait()) as [Caller, ...Caller[]];
    await work(world, [reader, ...waiters], 3);
    reader.turn?.end({ isPublished: true });
    await clock.advance(6000);
    expect(readersOf(waiters)).toHaveLength(0);
    await clock.advance(5000);
    expect(readersOf(waiters)).toHaveLength(1);
  });

  test('two callers on one host share a reader, and a caller that stops is forgotten', async () => {
    const { world, clock, node } = await startCluster(1);
    const [first, second] = [node.wait(), node.wait()];
    await work(world, [first], 40);
    expect([first.turn?.isAwaited(), second.turn]).toEqual([true, undefined]);
    second.stop.abort();
    await clock.advance(100);
    expect(first.turn?.isAwaited()).toBe(false);
  });

  test('wait a minute for a reader that waits for the limit', async () => {
    const { clock, nodes } = await startCluster(3, { limit: () => ({ bytesPerSecond: 1e6, reads: 1 }) });
    const callers = nodes.map((node) => node.wait());
    await clock.advance(70_000);
    expect(readersOf(callers)).toHaveLength(1);
  });

  test('wait for a slow seeder as long as it makes progress, and replace it when it stops', async () => {
    const { world, clock, seeder, nodes } = await startCluster(3);
    const [reader, waiters] = [seeder.wait(), nodes.map((node) => node.wait())];
    await work(world, [reader], 200);
    expect(readersOf(waiters)).toHaveLength(0);
    await clock.advance(32_000);
    expect(readersOf(waiters)).toHaveLength(1);
  });

  test('add few readers if no pack is finished for five minutes', async () => {
    const { clock, nodes } = await startCluster(8);
    const callers = nodes.map((node) => node.wait());
    for (let second = 0; second < 300; second += 10) {
      for (const { turn } of callers) turn?.progress([]);
      await clock.advance(10_000);
    }
    expect(readersOf(callers)).toHaveLength(4);
  });

  test('do not wait for a deleted image', async () => {
    const { clock, nodes } = await startCluster(2, { isDeleted: () => true });
    const callers = nodes.map((node) => node.wait());
    await clock.advance(1);
    expect(readersOf(callers)).toHaveLength(2);
  });
});

describe('a hostile host', () => {
  test.each([
    ['without the key', { ...image, imageBytes: 1 }, 8],
    ['with the key', image, 13],
  ])('%s that pretends to read with four identities delays the others once', async (_, key, seconds) => {
    const { world, clock, seeder, nodes } = await startCluster(4);
    for (let identity = 0; identity < 4; identity += 1) {
      const host = world.add({ machine: 'hostile' });
      const send = host.client.open(claimChannel, { onNotice() {} });
      const pretend = (): void => {
        const report = sealReport({ sequence: clock.now(), packs: [] }, key, host.session.peer, world.random);
        send({ id: 1, locator, state: 'reading', failed: undefined, report });
        clock.after(500, pretend);
      };
      host.use(seeder);
      pretend();
    }
    await clock.advance(100);
    const callers = nodes.map((node) => node.wait());
    await work(world, callers, seconds);
    expect(readersOf(callers)).toHaveLength(1);
    await work(world, callers, 20);
    expect(readersOf(callers)).toHaveLength(1);
  });

  test('cannot take the waiters away from an honest reader', async () => {
    const { world, seeder, nodes, node } = await startCluster(4);
    const callers = nodes.slice(0, 3).map((host) => host.wait());
    await work(world, callers, 1);
    const hostile = world.add();
    const send = hostile.client.open(claimChannel, { onNotice() {} });
    hostile.use(seeder);
    for (const state of ['waiting', 'waiting', 'reading'] as const) {
      send({ id: 1, locator, state, failed: node.session.peer, report: NO_REPORT });
      await work(world, callers, 1);
    }
    callers.push((nodes[3] as Host).wait());
    await work(world, callers, 30);
    expect(readersOf(callers)).toEqual([callers[0]]);
  });

  test('cannot make the tracker remember more than 256 claims', async () => {
    const { world, clock, seeder, node } = await startCluster(1);
    const hostile = world.add();
    const send = hostile.client.open(claimChannel, { onNotice() {} });
    hostile.use(seeder);
    for (let id = 0; id <= 256; id += 1)
      send({
        id,
        locator: id < 256 ? (packId(id) as never) : locator,
        state: 'reading',
        failed: undefined,
        report: NO_REPORT,
      });
    await clock.advance(100);
    const caller = node.wait();
    await clock.advance(100);
    expect(caller.turn).toBeDefined();
  });

  test('cannot change a report, or pass it off as that of another reader', () => {
    const world = createWiredHosts();
    const [reader, other] = [world.add().session.peer, world.add().session.peer];
    const report = { sequence: 1, packs: [{ id: packId(1), secret: undefined }] };
    const sealed = sealReport(report, image, reader, world.random);
    expect(openReport(sealed, image, reader)).toEqual(report);
    expect(openReport(sealed, image, other)).toBeUndefined();
    for (const at of sealed.keys()) {
      expect(openReport(sealed.with(at, (sealed[at] ?? 0) ^ 1), image, reader)).toBeUndefined();
      expect(openReport(sealed.subarray(0, at), image, reader)).toBeUndefined();
    }
  });
});

test.each(['never answers', 'names new readers', 'repeats a report', 'reconnects'])(
  'an untrusted tracker that %s costs about ten seconds',
  async (how) => {
    const world = createWiredHosts();
    const [node, hostile] = [addHost(world), world.add()];
    const first = world.add({ isTrustedSeeder: true }).session.peer;
    const report = sealReport({ sequence: 1, packs: [] }, image, first, world.random);
    let send: (notice: ClaimNotice) => void = () => {};
    hostile.tracker.serve(claimChannel, (context) => {
      send = (notice) => context.send(node.session.peer, notice);
      return { update() {} };
    });
    node.use(hostile);
    const caller = node.wait();
    for (let second = 0; second < 12; second += 1) {
      if (how === 'reconnects') node.use(hostile);
      if (how === 'repeats a report') send({ id: 1, reader: first, report, isAwaited: false });
      if (how === 'names new readers') send({ id: 1, reader: world.add().session.peer, report, isAwaited: false });
      await world.clock.advance(1000);
    }
    expect(caller.turn).toBeDefined();
  },
);
