import { describe, expect, test } from 'vitest';
import { boundOf, expandScenario, scenarioFrom, shelvedBytesOf, unreadImagesOf } from '../../src/index.ts';
import type { ExpandOptions, Storm, StormRun } from '../../src/index.ts';

const image = '[[images]]\nname = "image"\nsize = "100MiB"\n';
const all = '[[unshelves]]\nimages = "image"\n';

function stormFrom(toml: string, options: Partial<ExpandOptions> = {}, top = ''): Storm {
  const text = `about = "x"\n${top}\n[hosts]\ncount = 40\n${toml}`;
  return expandScenario(scenarioFrom(text, 'mine.toml'), { seed: 1, ...options });
}
const chunks = (runs: readonly StormRun[]): number => runs.reduce((sum, { chunkCount }) => sum + chunkCount, 0);

describe('link expansion', () => {
  const mixed = `${image}${all}[origin]\nrate = "500Mbit/s"\nbudget = "100MB/s"\n[zones]\nhostsPerZone = 15\noversubscription = 3\n[[groups]]\nhosts = "9%"\nlink = "0.25x"\n`;

  test('scales all links in proportion to an overridden host link rate, but not an absolute rate limit', () => {
    const storm = stormFrom(mixed, { link: 1e9 });
    expect(storm.origin).toMatchObject({ bytesPerSecond: 500e6, budgetBytesPerSecond: 100e6 });
    expect(storm.zones.map((zone) => zone.downBytesPerSecond)).toEqual([5e9, 5e9, 5e9]);
    const links = storm.hosts.map(({ upBytesPerSecond }) => upBytesPerSecond);
    expect(links.filter((rate) => rate === 250e6)).toHaveLength(4);
    expect(links.filter((rate) => rate === 1e9)).toHaveLength(36);
  });

  test('fills zones with hosts sequentially, for any host count', () => {
    expect(
      stormFrom(mixed)
        .hosts.map(({ zone }) => zone)
        .filter((zone) => zone === 2),
    ).toHaveLength(10);
    expect(stormFrom(mixed, { hosts: 100 }).zones).toHaveLength(7);
  });
});

describe('image expansion', () => {
  const snapshots = `${image}[[images]]\nname = "big"\ncount = "perHost"\nsize = "300MiB"\nmaxSize = "900MiB"\nbase = "image"\ncommon = "15%"\n[[unshelves]]\nimages = "big"\nchoose = "own"\n`;

  test('shares multiples of 1 MiB with the base image, and stores unique chunks in packs of at most 4,096', () => {
    const storm = stormFrom(snapshots);
    const sizes = storm.images.slice(1).map(({ runs }) => chunks(runs));
    expect(storm.images).toHaveLength(41);
    expect(new Set(sizes).size).toBeGreaterThan(20);
    for (const [i, { runs }] of storm.images.slice(1).entries()) {
      const common = runs.filter(({ pack }) => pack === 0);
      expect(chunks(common)).toBe(Math.min(1600, Math.round(((sizes[i] ?? 0) * 0.15) / 16) * 16));
      expect(runs.filter(({ pack }) => pack !== 0).every(({ firstChunk }) => firstChunk === 0)).toBe(true);
    }
    expect(Math.max(...storm.packs.map((pack) => pack.chunks))).toBe(4096);
    expect(storm.packs[0]).toEqual({ chunks: 1600 });
    expect(storm.unshelves.every(({ host, image: wanted }) => wanted === host + 1)).toBe(true);
  });

  test('preserves the shared fraction when scaling images down, and scales the lower bound by the same factor', () => {
    const [full, part] = [stormFrom(snapshots, { link: 1e6 }), stormFrom(snapshots, { link: 1e6, scale: 1 / 32 })];
    for (const [i, { runs }] of part.images.entries()) {
      const whole = chunks(full.images[i]?.runs ?? []);
      expect(Math.abs(chunks(runs) - whole / 32)).toBeLessThanOrEqual(1);
      const common = chunks(runs.filter(({ pack }) => pack === 0));
      if (i > 0) expect(Math.abs(common - Math.min(50, chunks(runs) * 0.15))).toBeLessThanOrEqual(1);
    }
    expect((32 * boundOf(part).boundMs) / boundOf(full).boundMs).toBeCloseTo(1, 1);
    expect(() => stormFrom(snapshots, { scale: 0 })).toThrow('image scale must be a positive number');
  });

  test('selects images according to a Zipf distribution with choose = "zipf"', () => {
    const many = `${image.replace('size', 'count = 50\nsize')}${all}choose = "zipf"\ncount = 5000\n`;
    const counts = new Map<number, number>();
    for (const { image: wanted } of stormFrom(many).unshelves) counts.set(wanted, (counts.get(wanted) ?? 0) + 1);
    expect(counts.get(0)).toBeGreaterThan(1000); // 5,000 / (1 + 1/2 + ... + 1/50) = 1,111
    expect(counts.get(0)).toBeLessThan(1230);
    expect(counts.get(9)).toBeGreaterThan(70);
    expect(counts.get(9)).toBeLessThan(160);
  });
});

describe('request arrivals', () => {
  test('spreads requests evenly across the hosts and within the configured period', () => {
    const storm = stormFrom(`${image}${all}count = 100\nat = "1s"\nover = "2F"\n`);
    const times = storm.unshelves.map(({ atMs }) => atMs);
    const spanMs = ((100 * 2 ** 20) / 125e6) * 2000;
    expect(times).toEqual(times.toSorted((a, b) => a - b));
    expect(times[0]).toBeGreaterThanOrEqual(1000);
    expect(times.at(-1)).toBeLessThan(1000 + spanMs);
    expect(times[50]).toBeGreaterThan(1000 + spanMs * 0.3);
    const perHost = storm.hosts.map((_, host) => storm.unshelves.filter((each) => each.host === host).length);
    expect(new Set(perHost)).toEqual(new Set([2, 3]));
  });

  test('generates exponentially distributed intervals for Poisson arrivals', () => {
    const storm = stormFrom(`${image}${all}count = 4000\nover = "400s"\narrival = "poisson"\n`);
    const gaps = storm.unshelves.map(({ atMs }, i) => atMs - (storm.unshelves[i - 1]?.atMs ?? 0));
    expect(storm.unshelves.at(-1)?.atMs).toBeGreaterThan(360_000);
    expect(storm.unshelves.at(-1)?.atMs).toBeLessThan(440_000);
    expect(gaps.filter((gap) => gap > 100).length / 4000).toBeCloseTo(Math.exp(-1), 1);
  });
});

describe('initial cache contents', () => {
  const cached = (rest: string): string => `${image}${all}[[cached]]\nimages = "image"\n${rest}\n`;

  test('places each scattered segment on the configured number of hosts, independently of other segments', () => {
    const storm = stormFrom(cached('where = "scattered"\nreplicas = 3'));
    const holders = Array.from({ length: 1600 }, (_, chunk) =>
      storm.holdings.filter(({ run }) => run.firstChunk <= chunk && chunk < run.firstChunk + run.chunkCount),
    );
    expect(holders.every((hosts) => hosts.length === 3)).toBe(true);
    // A pack of 1,600 chunks has segments of 56 chunks. All chunks of a segment are on the same hosts, but different
    // segments are on different hosts.
    const names = holders.map((hosts) => hosts.map(({ host }) => host).join());
    expect(names.every((name, chunk) => name === names[chunk - (chunk % 56)])).toBe(true);
    expect(new Set(names).size).toBeGreaterThan(20);
  });

  const shelved = `${image.replace('size', 'count = "perHost"\nstate = "shelved"\nsize')}${all}choose = "each"\n`;

  test.each([1, 2, 3])('places %i replicas of each shelved image, and balances the shelves', (replicas) => {
    const { images, holdings, unshelves } = stormFrom(`replicas = ${replicas}\n${shelved}`);
    for (const [pack, { replicaHosts = [] }] of images.entries()) {
      expect(new Set(replicaHosts).size).toBe(replicas);
      const holders = holdings.flatMap(({ host, run }) => (run.pack === pack ? [host] : []));
      expect(new Set(holders)).toEqual(new Set(replicaHosts));
    }
    expect(unshelves.filter(({ host, image }) => images[image]?.replicaHosts?.includes(host))).toEqual([]);
    expect(new Set(images.map(({ replicaHosts }) => replicaHosts?.[0])).size).toBeGreaterThanOrEqual(39);
  });

  const snapshots = `${image}[[images]]\nname = "snapshot"\ncount = 100\nsize = "200MiB"\nbase = "image"\ncommon = "50%"\nstate = "shelved"\n[[unshelves]]\nimages = "snapshot"\n`;

  test('unshelves each snapshot once by default, and caches its base image on the two replica hosts', () => {
    const { images, holdings, unshelves } = stormFrom(snapshots, { hosts: 1000 });
    expect(new Set(unshelves.map(({ image }) => image)).size).toBe(100);
    expect(unshelves).toHaveLength(100);
    const replicaHosts = images.flatMap(({ replicaHosts = [] }) => replicaHosts);
    expect(replicaHosts).toHaveLength(200);
    expect(new Set(holdings.flatMap(({ host, run }) => (run.pack === 0 ? [host] : [])))).toEqual(new Set(replicaHosts));
  });

  test.each([0, 1, 37, 100])('unshelves %i of 100 snapshots on the host that shelved them', (percent) => {
    const { images, unshelves } = stormFrom(`dead = "10%"\n${snapshots}onReplicaHost = "${percent}%"\n`);
    const positions = unshelves.map(({ host, image }) => images[image]?.replicaHosts?.indexOf(host));
    expect(positions.filter((position) => position !== -1)).toEqual(Array(percent).fill(0));
  });

  test.each([1, 2])('needs the origin only for images whose %i replicas are all on dead hosts', (replicas) => {
    const storm = stormFrom(`dead = "50%"\nreplicas = ${replicas}\n${shelved}`);
    const lost = storm.images.filter(({ replicaHosts }) => replicaHosts?.every((host) => host >= 20)).length;
    expect(storm.faults).toEqual(Array.from({ length: 20 }, (_, at) => ({ kind: 'kill', host: 20 + at, atMs: 0 })));
    expect(storm.unshelves.filter(({ host }) => host < 20)).toHaveLength(40);
    expect(lost).toBeGreaterThanOrEqual(replicas === 1 ? 20 : 5);
    expect(unreadImagesOf(storm).size).toBe(lost);
    const imageBytes = 1600 * 65_536;
    expect(boundOf(storm).uniqueBytes).toBe(lost * imageBytes);
    expect(shelvedBytesOf(storm)).toMatchObject({ changedBytes: 40 * imageBytes, lostBytes: lost * imageBytes });
  });

  test('reads decimal and binary sizes, and rejects a size or rate without a unit', () => {
    const chunksFor = (size: string): number => chunks(stormFrom(image.replace('100MiB', size) + all).images[0]!.runs);
    expect(chunksFor('20GiB')).toBe(327_680);
    expect(chunksFor('20GB')).toBe(Math.round(20e9 / 65_536));
    expect(() => chunksFor('20000000')).toThrow(/images\[0\]\.size is "20000000", but must be a size/);
    expect(() => stormFrom(`link = "10"\n${image}${all}`)).toThrow(/hosts\.link is "10", but must be a rate/);
  });

  test('rejects keys that contradict the images', () => {
    expect(() => stormFrom(snapshots.replace('50%', '75%'))).toThrow(
      'images[1].common amounts to 150.0 MiB, but "image" contains only 100.0 MiB',
    );
    expect(() => stormFrom(`${image}${all}onReplicaHost = "50%"`)).toThrow(/onReplicaHost requires replicas/);
  });

  test('rejects scenarios with too few hosts, an invalid link rate or no data source', () => {
    const scattered = cached('where = "scattered"\nreplicas = 3');
    expect(() => stormFrom(scattered, { hosts: 2 })).toThrow(
      /mine\.toml: "image" .* 3 cached replicas, but the scenario has only 2 hosts/,
    );
    expect(() => stormFrom(shelved, { hosts: 1 })).toThrow(/no other host can have shelved it/);
    expect(() => stormFrom(image + all, { hosts: 0 })).toThrow(/host count must be at least 1, not 0/);
    expect(() => stormFrom(image + all, { link: 0 })).toThrow(/rate must be positive and finite, not 0/);
    expect(() => stormFrom(`${image}${all}[origin]\nseeders = 0\nisReadable = false\n`)).toThrow(
      /some unshelved image data has no source/,
    );
  });
});

describe('fault expansion', () => {
  test('never kills a host twice, and schedules faults relative to the fault-free lower bound', () => {
    const kill = (rest: string): string => `[[faults]]\nkind = "kill"\nhosts = "40%"\nat = "0.5T"\n${rest}\n`;
    const faultFree = stormFrom(image + all);
    const storm = stormFrom(`${image}${all}${kill('')}${kill('over = "1T"\nrestartAfter = "2s"\ntornChunks = 7')}`);
    const { boundMs } = boundOf(faultFree);
    const killed = storm.faults.filter(({ kind }) => kind === 'kill');
    expect(new Set(killed.map((fault) => 'host' in fault && fault.host)).size).toBe(32);
    expect(killed.filter(({ atMs }) => atMs === boundMs / 2)).toHaveLength(16);
    for (const fault of storm.faults) {
      if (fault.kind !== 'restart') continue;
      const death = killed.find((other) => 'host' in other && other.host === fault.host);
      expect(fault.atMs - (death?.atMs ?? 0)).toBeCloseTo(2000, 6);
      expect(fault.tornChunks).toBe(7);
    }
    expect(storm.unshelves).toEqual(faultFree.unshelves);
    expect(() => stormFrom(`${image}${all}${kill('')}${kill('')}${kill('')}`)).toThrow(
      /faults\[2\] requires 16 hosts, but only 8/,
    );
  });

  test('counts the default time limit from the last fault', () => {
    const stall = '[[faults]]\nkind = "stall"\nhosts = 1\nat = "90s"\nuntil = "100s"\n';
    expect(stormFrom(image + all + stall).limitMs).toBe(160_000);
    expect(stormFrom(image + all + stall.replace('"100s"', '"forever"')).limitMs).toBe(150_000);
    expect(stormFrom(image + all + stall, {}, 'limit = "5s"').limitMs).toBe(5000);
  });
});

test('expands a scenario identically for the same seed, and differently for another seed', () => {
  const toml = `${image}${all}over = "1F"\n[[faults]]\nkind = "partition"\nhosts = "50%"\nuntil = "1s"\n`;
  expect(stormFrom(toml, { seed: 5 })).toEqual(stormFrom(toml, { seed: 5 }));
  expect(stormFrom(toml, { seed: 5 }).unshelves).not.toEqual(stormFrom(toml, { seed: 6 }).unshelves);
  expect(stormFrom(toml, { seed: 5 }).faults).not.toEqual(stormFrom(toml, { seed: 6 }).faults);
});
