import { createDownloadTable } from '@quarry/download/history';
import { createVirtualClock } from '@quarry/runtime';
import { expect, test } from 'vitest';
import { parseRemoteDownload, parseRemoteDownloads } from '../../../src/features/explain/remote-downloads.ts';

test('validates history entries from other nodes and strips control characters from them', () => {
  const downloads = createDownloadTable({ clock: createVirtualClock() });
  downloads.begin({ image: 'one', via: 'file', totalBytes: 1000 }).end({ result: 'ok', durationMs: 900 });
  const answer = downloads.explain('one');
  const unreadable = 'cannot parse the download list';
  expect(parseRemoteDownload(JSON.parse(JSON.stringify(answer)))).toEqual(answer);
  expect(parseRemoteDownload({ ...answer, words: ['\x1b[2J'] }).words).toEqual([' [2J']);
  expect(() => parseRemoteDownload({ ...answer, waits: [{ cause: 1, ms: 'x' }] })).toThrow(unreadable);
  expect(() => parseRemoteDownload(null)).toThrow(unreadable);
  expect(() => parseRemoteDownloads({})).toThrow(unreadable);
  expect(parseRemoteDownloads([answer, 5, { fetch: 'x' }])).toHaveLength(1);
});
