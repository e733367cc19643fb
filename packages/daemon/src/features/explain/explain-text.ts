/** The text output of `quarry explain`. */
import { formatBytes } from '@quarry/runtime';
import { purposeOf } from '@quarry/summaries';
import type { DownloadExplanation, DownloadSummary, InstanceHistory, SnapshotHistory } from '@quarry/summaries';
import { textTable } from '../../cli/terminal.ts';

export function historyText({ instance, project, snapshots, notes }: InstanceHistory): string {
  const heading = `Instance ${instance ?? 'unknown'}, project ${project ?? 'unknown'}`;
  return [heading, ...snapshots.map(snapshotText), ...(notes.length > 0 ? [notes.join('\n')] : [])].join('\n\n');
}

function snapshotText({ image, name, events, notes }: SnapshotHistory): string {
  const rows = events.map(({ beganAtMs, kind, host, durationMs, text, requestId }) => [
    new Date(beganAtMs).toISOString().replace(/\.\d+Z$/, 'Z'),
    kind,
    host,
    secondsText(durationMs),
    requestId === undefined ? text : `${text} [${requestId}]`,
  ]);
  const table = rows.length > 0 ? [textTable(['started', 'event', 'host', 'duration', 'result'], rows)] : [];
  return [name === null ? `Snapshot ${image}` : `Snapshot ${image} (${name})`, ...table, ...notes].join('\n');
}

function secondsText(ms: number): string {
  return `${(ms / 1000).toFixed(2)} s`;
}

const BAR = 40;

export function explanationText(download: DownloadExplanation): string {
  const { image, imageName = image, words, waits, timeline, durationMs } = download;
  const totalMs = Math.max(1, durationMs);
  const bar = (fromMs: number, toMs: number): string => {
    const from = Math.min(BAR - 1, Math.max(0, Math.floor((BAR * fromMs) / totalMs)));
    const length = Math.max(1, Math.min(BAR - from, Math.round((BAR * (toMs - fromMs)) / totalMs)));
    return `${' '.repeat(from)}${'█'.repeat(length)}${' '.repeat(BAR - from - length)}`;
  };
  return [
    ...words.map((text) => text.replaceAll(image, () => imageName)),
    `Purpose: ${purposeText(download)}.`,
    '',
    ...waits.map(({ cause, ms }) => `${(ms / 1000).toFixed(2).padStart(9)} s  ${cause}`),
    '',
    ...timeline.map(
      ({ fromMs, toMs, what, bytes }) =>
        `${(fromMs / 1000).toFixed(2).padStart(8)} s │${bar(fromMs, toMs)}│ ${what}${bytes > 0 ? `, ${formatBytes(bytes)}` : ''}`,
    ),
  ].join('\n');
}

export function downloadsText(downloads: readonly DownloadSummary[]): string {
  if (downloads.length === 0) return 'No downloads yet.';
  const fixes = downloads.flatMap(({ slowUnshelve: slow }) => (slow ? `Fix (${slow.cause}): ${slow.fix}` : []));
  const table = textTable(
    ['download', 'image', 'purpose', 'duration', 'size', 'from store', 'main cause'],
    downloads.map(({ fetch, image, imageName, durationMs, isOk, imageBytes, bytesBySource, cause, ...purpose }) => [
      fetch,
      imageName ?? image,
      purposeText(purpose),
      secondsText(durationMs),
      formatBytes(imageBytes),
      formatBytes(bytesBySource.seeder + bytesBySource.origin),
      isOk ? cause : `failed: ${cause}`,
    ]),
  );
  return fixes.length === 0 ? table : [table, '', ...new Set(fixes)].join('\n');
}

function purposeText({
  via,
  changes,
  slowUnshelve,
}: Pick<DownloadSummary, 'via' | 'changes' | 'slowUnshelve'>): string {
  if (slowUnshelve) return `slow unshelve (${slowUnshelve.cause})`;
  return changes ? `${purposeOf(via)} (${changes})` : purposeOf(via);
}
