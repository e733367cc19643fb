import { mkdtemp, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { dedupScope } from '@quarry/content';
import { createDownloadTable } from '@quarry/download/history';
import { createUnshelveNotes, slowBecause } from '@quarry/nova';
import type { SettledPin } from '@quarry/pins';
import { createLifecycle, createVirtualClock, silentLogger } from '@quarry/runtime';
import { expect, onTestFinished, test } from 'vitest';
import { findHistory } from '../../../src/features/explain/find-history.ts';
import { parseRemoteEvents } from '../../../src/features/explain/remote-downloads.ts';
import { searchEvents, type EventQuery } from '../../../src/features/explain/search-events.ts';
import { openSnapshotLog } from '../../../src/features/explain/snapshot-log.ts';

const INSTANCE = '6f1c2a4e-0000-4000-8000-000000000000';
const metadata = { name: 'web-shelved', instance: INSTANCE, dedupScope: dedupScope('project:p') };

async function startHost() {
  const directory = await mkdtemp(join(tmpdir(), 'quarry-events-'));
  const clock = createVirtualClock();
  const downloads = createDownloadTable({ clock });
  const notes = createUnshelveNotes(clock);
  downloads.explainUnshelves(notes);
  let lifecycle = createLifecycle();
  onTestFinished(() => lifecycle.close().then(() => rm(directory, { recursive: true })));
  const open = () =>
    openSnapshotLog({ directory, downloads, clock, logger: silentLogger, nameOf: () => undefined }, lifecycle);
  let log = await open();
  const queries: EventQuery[] = [];
  const search = async (query: EventQuery) => {
    queries.push(query);
    const host = {
      events: log.events(),
      running: downloads.running(),
      place: { node: 'c1', zone: '' },
      wallMs: clock.wallMs(),
    };
    return parseRemoteEvents(JSON.parse(JSON.stringify(searchEvents(host, query)))).map((event) => ({
      ...event,
      node: 'c1',
    }));
  };
  const sources = {
    search,
    unreachable: () => [],
    shelved: [],
    explainUnready: () => '',
    hostNames: new Map(),
    onlyHost: undefined,
    wallMs: 0,
  };
  return {
    downloads,
    notes,
    queries,
    log: () => log,
    find: (what: string) => findHistory(sources, what),
    shelve: (image: string, status = 204) =>
      log.noteUpload({
        image,
        status,
        receivedBytes: 1024,
        seeded: 'seeded',
        reason: undefined,
        durationMs: 0,
        metadata,
      }),
    restart: async (): Promise<void> => {
      await lifecycle.close();
      lifecycle = createLifecycle();
      log = await open();
    },
  };
}

test('shows the cause and fix of a slow unshelve after it has left the list of recent downloads', async () => {
  const { downloads, notes, shelve, find, restart, queries } = await startHost();
  shelve('snapshot');
  const snapshot = { ...metadata, ref: 'snapshot', baseImage: undefined } as Parameters<typeof notes.set>[0];
  notes.set(snapshot, { request: 'req-1', slow: slowBecause('writer', 'it is stopped') });
  const unshelve = downloads.begin({ image: 'snapshot', via: 'gateway' });
  expect((await find(INSTANCE)).snapshots[0]?.events.at(-1)).toMatchObject({ kind: 'unshelve', result: 'running' });
  expect(unshelve.end({ result: 'ok' })).toMatchObject({ instance: INSTANCE, project: 'p', requestId: 'req-1' });
  for (let i = 0; i < 300; i += 1) downloads.begin({ image: 'other', via: 'file' }).end({ result: 'ok' });
  await restart();
  expect((await find('REQ-1')).snapshots).toMatchObject([
    {
      events: [{ kind: 'shelve' }, { result: 'slow', text: 'slow (writer): it is stopped' }],
      notes: [expect.stringContaining('Fix: Run "systemctl enable --now quarry-writer.socket"')],
    },
  ]);
  expect(JSON.stringify(queries)).not.toMatch(/snapshot|6f1c2a4e/);
});

test('treats the snapshots of one instance as one history, and shows the latest ten', async () => {
  const { shelve, find, restart } = await startHost();
  for (let i = 0; i < 100; i += 1) shelve(`snapshot ${i}`, i === 99 ? 502 : 204);
  await restart();
  for (const what of ['web-shelved', '6F1C2A4E']) {
    const { snapshots, notes } = await find(what);
    expect(snapshots).toHaveLength(10);
    expect(snapshots.at(-1)?.events).toMatchObject([{ result: 'failed', text: expect.stringContaining('HTTP 502') }]);
    expect(notes).toEqual([expect.stringContaining('90 earlier snapshots')]);
  }
  expect((await find('db-shelved')).snapshots).toEqual([]);
});

test('records a replica only when its outcome changes', async () => {
  const { log } = await startHost();
  const note = (image: string, state: string, isRestored = false): void =>
    log().notePin({ owner: 'shelve', image, state, reason: '', isRestored, durationMs: 0 } as SettledPin);
  for (const state of ['failed', 'failed', 'complete', 'complete', 'refused']) note('new', state);
  note('restored', 'complete', true);
  expect(
    log()
      .events()
      .map(({ result }) => result),
  ).toEqual(['failed', 'ok', 'removed']);
});
