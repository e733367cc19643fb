// The diagnosis of a slow unshelve is optional, so it must neither delay Nova nor query the Nova API without need.
import { randomUUID } from 'node:crypto';
import { createDownloadTable } from '@quarry/download/history';
import type { GlanceImage } from '@quarry/gateway';
import { createVirtualClock, untilAborted } from '@quarry/runtime';
import { expect, test, vi } from 'vitest';
import { NOVA_TIMEOUT_MS, type NovaApi } from '../src/nova-api.ts';
import { notePlan } from '../src/prepare/note-plan.ts';
import { createUnshelveNotes } from '../src/slow/unshelve-notes.ts';

const image = { ref: randomUUID(), name: 'web-shelved', instance: randomUUID() } as unknown as GlanceImage;

/** Notes a plan without a disk on a host whose Nova API hangs. */
function start() {
  const clock = createVirtualClock();
  const show = vi.fn<NovaApi['show']>(async (_instance, _caller, { signal = AbortSignal.abort() }) => {
    await untilAborted(signal);
    throw signal.reason;
  });
  const writer = { status: () => Promise.reject(new Error('not running')) };
  const parts = { clock, nova: { url: 'http://nova', show }, writer, settings: { instancesPath: '/nonexistent' } };
  const deps = parts as unknown as Parameters<typeof notePlan>[0];
  const notes = createUnshelveNotes(clock);
  const downloads = createDownloadTable({ clock });
  downloads.explainUnshelves(notes);
  const ended = new Promise<string | undefined>((resolve) =>
    downloads.onEnded(({ slowUnshelve }) => resolve(slowUnshelve?.cause)),
  );
  const plan = { image, request: 'req-nova', beganMs: 0, trace: {}, timeoutMs: 1000 };
  notePlan(deps, notes, plan);
  const download = (request: string): void => {
    notes.noteDownload(image.ref, { headers: { 'x-openstack-request-id': request } });
    downloads.begin({ image: image.ref, via: 'gateway', totalBytes: 1 }).end({ result: 'ok' });
  };
  return { clock, deps, show, notes, downloads, ended, download };
}

test('does not query the Nova API unless the same request downloads the snapshot', async () => {
  const { show, download, ended } = start();
  download('req-cinder');
  expect([await ended, show.mock.calls]).toEqual([undefined, []]);
});

test('adds the cause to a download that finished before the Nova API timed out', async () => {
  const { clock, show, download, downloads, ended } = start();
  download('req-nova');
  expect(downloads.history()).toMatchObject([{ result: 'ok' }]);
  await clock.advance(NOVA_TIMEOUT_MS);
  expect(await ended).toBe('nova-busy');
  expect(downloads.history()).toMatchObject([{ slowUnshelve: { cause: 'nova-busy' } }]);
  expect(show).toHaveBeenCalledOnce();
});

test('abandons the diagnosis when the node stops', async () => {
  const { notes, download, ended } = start();
  download('req-nova');
  notes.close();
  expect(await ended).toBeUndefined();
});

test.for([
  ['unshelve', { hasDisk: true }],
  ['gateway', {}],
] as const)(
  "counts the wait for a seeder across one request's metadata reads, but not for a later request (%s)",
  async ([via, trace]) => {
    const { clock, deps, notes, downloads } = start();
    const readMetadata = async (request: string, waitMs: number): Promise<void> => {
      const beganMs = clock.now();
      void downloads.awaitSeeder({ ref: image.ref, imageBytes: 1 }, () => clock.sleep(waitMs));
      await clock.advance(waitMs + 1);
      notePlan(deps, notes, { image, request, beganMs, trace, timeoutMs: 1000 });
    };
    const download = (request: string): number => {
      notes.noteDownload(image.ref, { headers: { 'x-openstack-request-id': request } });
      return downloads.begin({ image: image.ref, via }).end({ result: 'ok' }).durationMs;
    };
    for (const waitMs of [90_000, 0, 5]) await readMetadata('req-1', waitMs);
    expect(download('req-1')).toBe(90_005);
    await readMetadata('req-2', 90_000);
    await readMetadata('req-3', 0);
    expect(download('req-3')).toBe(0);
  },
);
