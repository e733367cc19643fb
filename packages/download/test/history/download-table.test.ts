import { appendFile, mkdtemp, rm, stat } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { NO_BYTES, type PeerId } from '@quarry/content';
import { createVirtualClock, silentLogger } from '@quarry/runtime';
import type { StreamEvent } from '@quarry/tracker';
import { afterEach, beforeEach, expect, test } from 'vitest';
import { explainDownload } from '../../src/history/explain-download.ts';
import { createDailyTotals, createDownloadTable, createHistoryWriter, readHistory } from '../../src/history/index.ts';
import { OWN_READS, parseSavedTotals, sumDays, type HistoryEntry } from '../../src/history/index.ts';
import { streamEvent } from './stream-event.ts';

const MIB = 2 ** 20;
const DAY_MS = 86_400_000;
const NOTHING = { peer: 0, seeder: 0, origin: 0, missingBytes: 0 };
let directory: string;
beforeEach(async () => {
  directory = await mkdtemp(join(tmpdir(), 'quarry-history-'));
});
afterEach(() => rm(directory, { recursive: true, force: true }));

const place = { node: '12D3KooWme', zone: 'z' };
const received = (from: string, beganAtMs: number, endedAtMs: number, more: Partial<StreamEvent> = {}): StreamEvent =>
  streamEvent(beganAtMs, endedAtMs, { from: from as PeerId, ...more });

async function entryOf(
  events: readonly StreamEvent[],
  durationMs: number,
  failure?: { readonly reason: string; readonly message?: string },
): Promise<HistoryEntry> {
  const clock = createVirtualClock();
  const downloads = createDownloadTable({ clock });
  downloads.observe(received('earlier', 0, 0));
  const download = downloads.begin({ image: 'image', via: 'file' });
  download.follow({ progress: () => ({ ...NOTHING, peer: events.length * MIB }) });
  await clock.advance(durationMs);
  for (const event of events) downloads.observe(event);
  download.end(failure ? { result: 'failed', ...failure } : { result: 'ok' });
  const [entry] = downloads.history();
  if (!entry) throw new TypeError('the finished download has no entry');
  return entry;
}

test('identifies the slow peer among several peers', async () => {
  const slow = Array.from({ length: 9 }, (_, i) => received('12D3slow', i * 1000, i * 1000 + 1000));
  const quick = Array.from({ length: 90 }, (_, i) => received('12D3quick', i * 100, i * 100 + 2));
  const notified = explainDownload(await entryOf([...slow, ...quick], 9000), place);
  expect(notified.cause).toBe('slow host 12D3slow');
  expect(notified.waits.reduce((sum, { ms }) => sum + ms, 0)).toBeCloseTo(9000, 0);
  expect(notified.timeline.at(-1)?.toMs).toBe(9000);
});

/** `awaitSeeder` waits for `ms` milliseconds. With `isRefused`, the seeder then does not sign the image. */
function tableWithSeeder(request?: { readonly beganMs: number; readonly baseImage: string }) {
  const clock = createVirtualClock();
  const downloads = createDownloadTable({ clock });
  downloads.explainUnshelves({ requestOf: () => request, explain: () => undefined });
  const awaitSeeder = (ref: string, ms: number, { isRefused = false } = {}): void => {
    const work = async (): Promise<void> => {
      await clock.sleep(ms);
      if (isRefused) throw new Error('not signed');
    };
    downloads.awaitSeeder({ ref, imageBytes: MIB }, work).catch(() => {}); // only the refusal
  };
  const timeline = () => downloads.explain('image')?.timeline.map(({ toMs, what }) => [toMs, what]);
  return { clock, downloads, awaitSeeder, timeline };
}

test('includes the wait for a seeder before the download in its duration and its cause', async () => {
  const { clock, downloads, awaitSeeder } = tableWithSeeder({ beganMs: 10_000, baseImage: 'base' });
  awaitSeeder('image', 5000); // for an earlier request
  await clock.advance(10_000);
  awaitSeeder('image', 50_000);
  awaitSeeder('image', 20_000);
  await clock.advance(50_000);
  const download = downloads.begin({ image: 'image', via: 'unshelve' });
  await clock.advance(2000);
  downloads.observe(received('12D3quick', 60_000, 62_000));
  expect(download.end({ result: 'ok' })).toMatchObject({ durationMs: 52_000, cause: 'waiting for the seeder' });
  const explained = downloads.explain('image');
  expect(explained?.waits.reduce((sum, { ms }) => sum + ms, 0)).toBeCloseTo(52_000, 0);
  expect(explained?.timeline.map(({ toMs }) => toMs)).toEqual([50_000, 52_000]);
});

test("attributes an unshelve's wait for its base image to the seeder, but not a wait for another image", async () => {
  const { clock, downloads, awaitSeeder, timeline } = tableWithSeeder({ beganMs: 0, baseImage: 'base' });
  awaitSeeder('base', 7100);
  awaitSeeder('other', 9000);
  await clock.advance(7100);
  const download = downloads.begin({ image: 'image', via: 'unshelve', beganMs: 0 });
  await clock.advance(2900);
  downloads.observe(received('12D3peer', 7100, 10_000));
  download.end({ result: 'ok' });
  expect(timeline()).toEqual([
    [7100, 'waiting for the seeder'],
    [10_000, 'slow host 12D3peer'],
  ]);
});

test('names the limit that a seeder reported while the download waited for it, until that limit was lifted', async () => {
  const { clock, downloads, awaitSeeder } = tableWithSeeder({ beganMs: 0, baseImage: 'base' });
  awaitSeeder('image', 8000);
  downloads.limits.report('seeder', { name: 'origin', bytesPerSecond: MIB, reads: 2 });
  await clock.advance(6000);
  downloads.limits.report('seeder', undefined);
  await clock.advance(2000);
  downloads.begin({ image: 'image', via: 'unshelve' }).end({ result: 'ok' });
  const cause = 'Glance read limit (1.00 MiB/s, 2 concurrent reads)';
  expect(downloads.explain('image')).toMatchObject({
    cause,
    bottleneck: 'store',
    waits: [
      { cause, ms: 6000 },
      { cause: 'waiting for the seeder', ms: 2000 },
    ],
  });
});

test.for([
  [{ name: 'pause' }, 'this host was paused', 'quarry resume'],
  [{ name: 'origin', reads: 1 }, 'Glance read limit (1 concurrent read)', 'limits.originReads'],
  [{ name: 'origin', bytesPerSecond: 200 * MIB }, 'Glance read limit (200.0 MiB/s)', 'limits.originBytesPerSecond'],
] as const)('names the limit %o on a read from Glance, however fast it was', async ([limit, cause, fix]) => {
  const clock = createVirtualClock();
  const pressure = { since: () => [{ fromMs: 0, toMs: 5000, streamCpu: 0, anyCpu: 0, budget: 0.9 }] };
  const downloads = createDownloadTable({ clock, pressure });
  const download = downloads.begin({ image: 'image', via: 'gateway' });
  download.follow({ progress: () => ({ ...NOTHING, origin: 1000 * MIB }) });
  downloads.limits.report(OWN_READS, limit);
  await clock.advance(5000);
  downloads.limits.report(OWN_READS, undefined);
  expect(download.end({ result: 'ok' }).cause).toBe(cause);
  expect(downloads.explain('image')?.words.join(' ')).toContain(fix);
});

test('the sources add up to the download even if some data arrived twice', () => {
  const downloads = createDownloadTable({ clock: createVirtualClock() });
  const download = downloads.begin({ image: 'image', via: 'gateway', totalBytes: 100 * MIB });
  download.follow({ progress: () => ({ ...NOTHING, seeder: 5 * MIB, origin: 98 * MIB }) });
  const bytesBySource = { ...NO_BYTES, seeder: 2 * MIB, origin: 98 * MIB };
  expect(download.end({ result: 'ok' })).toMatchObject({ imageBytes: 100 * MIB, bytesBySource });
  expect(downloads.explain('image')?.words.join(' ')).toContain(
    'not needed: 0 B from other hosts, 3.00 MiB from seeders',
  );
  expect(downloads.bytesByVia().get('gateway')?.seeder).toBe(5 * MIB);
});

test('separates a failed wait for a seeder from the read from Glance that follows it', async () => {
  const { clock, downloads, awaitSeeder, timeline } = tableWithSeeder();
  const download = downloads.begin({ image: 'image', via: 'gateway' });
  awaitSeeder('image', 7100, { isRefused: true });
  await clock.advance(7000);
  expect(downloads.running()).toMatchObject([{ image: 'image', via: 'gateway', isAwaitingSeeder: true }]);
  expect(downloads.causeSince(0, NO_BYTES)).toEqual({ cause: 'waiting for the seeder', bottleneck: 'store' });
  await clock.advance(3000);
  expect(downloads.running()).toMatchObject([{ isAwaitingSeeder: false }]);
  download.follow({ progress: () => ({ ...NOTHING, origin: MIB }) });
  download.end({ result: 'ok' });
  expect(timeline()).toEqual([
    [7100, 'waiting for the seeder'],
    [10_000, 'reading from Glance'],
  ]);
});

test.for([false, true])(
  'lists a wait for a seeder before its download has started, and keeps no entry of it (isRefused: %s)',
  async (isRefused) => {
    const { clock, downloads, awaitSeeder } = tableWithSeeder();
    downloads.begin({ image: 'image', via: 'prefetch' });
    awaitSeeder('image', 1000, { isRefused });
    awaitSeeder('image', 2000, { isRefused });
    expect(downloads.running()).toMatchObject([
      { via: 'prefetch', isAwaitingSeeder: false },
      { via: 'unshelve', isAwaitingSeeder: true, image: 'image', doneBytes: 0, totalBytes: MIB },
    ]);
    await clock.advance(2000);
    expect([downloads.running().length, downloads.history()]).toEqual([1, []]);
  },
);

test.each([0, 1, 499, 500, 9000])('names a main cause for a %i ms download only if it was slow', async (ms) => {
  const [headline, ...rest] = explainDownload(await entryOf([received('12D3peer', 0, ms)], ms), place).words;
  expect(headline).toMatch(ms < 500 ? /ms\. There was no bottleneck\.$/ : /Main cause of the duration: slow host/);
  expect(rest.join(' ')).not.toMatch(/\b0%|NaN/);
});

test('reports a cause for a running download before any of its streams has finished', async () => {
  const clock = createVirtualClock();
  await clock.advance(9000);
  const causeOf = (streams: readonly StreamEvent[], streamCpu: number) => {
    const pressure = { since: () => [{ fromMs: 0, toMs: 9000, streamCpu, anyCpu: streamCpu, budget: 0 }] };
    return createDownloadTable({ clock, pressure, runningStreams: () => streams }).causeSince(0, NO_BYTES)?.cause;
  };
  const stream = received('12D3slow', 0, 9000, { outcome: 'aborted' });
  expect(causeOf([stream], 0)).toBe('slow host 12D3slow');
  expect(causeOf([stream], 1)).toBe('busy CPUs on this host');
  expect(causeOf([], 0)).toBe('waiting for a host that can send the data');
});

test('reports a peer that sent corrupt data even if it cost little time', async () => {
  const corruptStream = received('12D3corrupt', 10, 30, { outcome: 'corrupt' });
  const notified = explainDownload(await entryOf([corruptStream, received('12D3good', 40, 4900)], 5000), place);
  expect(notified.cause).toBe('corrupt data from 12D3corrupt');
  expect(notified.words.join(' ')).toContain('12D3corrupt sent corrupt data');
});

test('explains a failed download with its error message instead of a bottleneck', async () => {
  const message = 'no host has image image. "quarry images" lists the images';
  const notified = explainDownload(await entryOf([], 5000, { reason: 'IMAGE_NOT_FOUND', message }), place);
  expect(notified).toMatchObject({ error: 'IMAGE_NOT_FOUND', cause: 'no host has image image' });
  expect(notified.words.slice(0, 2)).toEqual([
    `The download of image to ${place.node} failed after 5.00 s: ${message}.`,
    'Time: 100% no data received.',
  ]);
  expect(notified.words.join(' ')).not.toContain('already had');
  const lost = { reason: 'CONTROL_LOST', message: 'the client closed the connection' };
  expect(explainDownload(await entryOf([], 5000, lost), place).cause).toBe('the command was interrupted');
  expect(explainDownload(await entryOf([], 5000, { reason: 'GATEWAY_STALLED' }), place).cause).toContain(
    'GATEWAY_STALLED',
  );
});

async function openSaved(path: string) {
  const downloads = createDownloadTable({ clock: createVirtualClock() }, await readHistory(path, silentLogger));
  const writer = createHistoryWriter(path, () => downloads.history(), silentLogger);
  downloads.onEnded(writer.add);
  const download = (image: string) => downloads.begin({ image, via: 'file' }).end({ result: 'ok' });
  return { downloads, download, close: writer.close };
}

test('history entries survive a restart and a partial line, and the file size stays bounded', async () => {
  const path = join(directory, 'fetches.jsonl');
  const first = await openSaved(path);
  const summary = first.download('first');
  await first.close();
  const lineBytes = (await stat(path)).size;
  await appendFile(path, '{"fetch":"torn');
  const second = await openSaved(path);
  expect(second.downloads.recent()).toEqual([summary]);
  for (let i = 0; i < 30; i += 1) {
    for (let j = 0; j < 30; j += 1) second.download(`${i} ${j}`);
    await second.close();
  }
  expect(second.downloads.recent()).toHaveLength(256);
  expect(second.downloads.recent()[0]?.image).toBe('29 29');
  expect((await stat(path)).size).toBeLessThanOrEqual(512 * lineBytes);
  expect((await stat(path)).mode & 0o77).toBe(0);
  expect((await openSaved(path)).downloads.recent()).toEqual(second.downloads.recent());
});

test('keeps history entries in memory if they cannot be written to disk', async () => {
  const { downloads, download, close } = await openSaved(join(directory, 'missing', 'fetches.jsonl'));
  const summary = download('one');
  await close();
  expect(downloads.explain(summary.fetch)).toMatchObject(summary);
});

test('does not attribute corrupt data from before a download started to that download', async () => {
  const clock = createVirtualClock();
  const downloads = createDownloadTable({ clock });
  downloads.observe(received('corrupt', 0, 10, { outcome: 'corrupt' }));
  await clock.advance(62_000);
  downloads.begin({ image: 'image', via: 'gateway', beganMs: 60_000 }).end({ result: 'ok' });
  expect(downloads.history()).toMatchObject([{ peers: [], durationMs: 2000 }]);
});

test("reports a running download's recent throughput, and keeps its ID when it finishes", async () => {
  const clock = createVirtualClock();
  const downloads = createDownloadTable({ clock });
  const download = downloads.begin({ image: 'image', via: 'gateway', totalBytes: 1500 });
  expect(downloads.running()).toMatchObject([{ doneBytes: 0, totalBytes: 1500, bytesPerSecond: 0, etaMs: null }]);
  let peer = 0;
  download.follow({ progress: () => ({ ...NOTHING, peer, missingBytes: 1000 - peer }) });
  for (let second = 1; second <= 9; second += 1) {
    await clock.advance(1000);
    peer += second <= 4 ? 10 : 100;
    downloads.running();
  }
  const [running] = downloads.running();
  expect(running).toMatchObject({ bytesBySource: { local: 500, peer: 540 }, bytesPerSecond: 100, etaMs: 4600 });
  expect(download.end({ result: 'ok' }).fetch).toBe(running?.fetch);
  expect(downloads.running()).toEqual([]);
});

test('a failed or canceled download counts the bytes it received, but no local bytes', async () => {
  const clock = createVirtualClock();
  const downloads = createDownloadTable({ clock });
  const totals = createDailyTotals({ clock, history: () => downloads.history(), onChange() {} });
  downloads.onEnded(totals.addDownload);
  for (const signal of [undefined, AbortSignal.abort()]) {
    const running = downloads.run({ image: 'image', via: 'lazy', totalBytes: 1000, signal }, async (download) => {
      download.follow({ progress: () => ({ ...NOTHING, seeder: 300, missingBytes: 200 }) });
      throw new Error('no space');
    });
    await expect(running).rejects.toThrow('no space');
  }
  expect(downloads.history()).toMatchObject([{ result: 'failed', message: 'no space' }, { result: 'cancelled' }]);
  expect(downloads.recent()).toMatchObject([{ isOk: true, cause: 'canceled: no space' }, { isOk: false }]);
  expect(totals.today()).toMatchObject({ images: 0, failed: 1, bytesBySource: { ...NO_BYTES, seeder: 600 } });
  expect(downloads.bytesByVia().get('lazy')).toEqual(totals.today().bytesBySource);
});

test("a host's daily totals survive a crash and cover seven days", async () => {
  const clock = createVirtualClock();
  const downloads = createDownloadTable({ clock });
  const download = (totalBytes: number) =>
    downloads.begin({ image: '', via: 'file', totalBytes }).end({ result: 'ok' });
  let saved: string | undefined;
  const restart = () =>
    createDailyTotals(
      { clock, history: () => downloads.history(), onChange() {} },
      saved === undefined ? undefined : parseSavedTotals(saved),
    );
  for (let day = 1; day <= 9; day += 1) {
    await clock.advance(DAY_MS + 1);
    const totals = restart();
    download(day);
    for (const entry of downloads.history().slice(-1)) totals.addDownload(entry);
    saved = JSON.stringify(totals.saved());
  }
  await clock.advance(1);
  download(100); // simulate a crash before the totals were saved
  const totals = restart();
  expect(totals.today()).toMatchObject({ images: 2, bytesBySource: { local: 109 } });
  expect(sumDays(totals.days()).bytesBySource.local).toBe(3 + 4 + 5 + 6 + 7 + 8 + 109);
});
