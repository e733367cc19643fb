/** `quarry explain`: shows where a download spent its time, based on the download table. */
import { purposeOf, summaryPaths } from '@quarry/summaries';
import type { DownloadExplanation, DownloadSummary } from '@quarry/summaries';
import type { ImageRef, PeerId } from '@quarry/content';
import { createLifecycle, errorCode, formatBytes } from '@quarry/runtime';
import { tryParse } from '@quarry/runtime/schema';
import * as v from 'valibot';
import { examples } from '../../cli/command-help.ts';
import type { Cli } from '../../cli/feature-cli.ts';
import { textTable } from '../../cli/terminal.ts';
import { findMember } from '../../cluster/member-names.ts';
import { DaemonError } from '../../common/daemon-error.ts';
import { query, textOf } from '../../control/control-call.ts';
import type { Feature, Node } from '../../node/node.ts';

/** `host` selects another node by peer ID, peer ID suffix, address, or the name of a zone that has only one node. */
export const listFetches = query<readonly DownloadSummary[], { host?: string }>(summaryPaths.fetches);
/** Explains one download. `rest` is a download ID, or an image to select its latest download. */
export const explainFetch = query<DownloadExplanation, { rest: string; host?: string }>(`${summaryPaths.fetches}/*`);

/** A host's response if it has no record of the requested download. */
const NO_RECORD = 'no record';

export const explain: Feature = { name: 'explain', addCommands, open };

/** Serves this node's download history, and relays that of other nodes that trust this one. */
async function open(node: Node): Promise<void> {
  const { disk, cluster, images } = node;
  const { self } = disk;
  const { downloads, memberReports, swarm, network, hostNames } = cluster;
  const { labels } = images;
  const { explanationWithHosts, notableDownloads, summaryWithHosts } = await import('@quarry/download/history');
  const { parseRemoteDownload, parseRemoteDownloads } = await import('./remote-downloads.ts');
  const { matchImages } = await import('../../images/image-names.ts');
  const { nameDownloads } = await import('../../images/name-downloads.ts');
  const { reportLimits } = await import('./report-limits.ts');
  const lifecycle = createLifecycle();
  node.onClose(() => lifecycle.close());
  const isPaused = (): boolean => node.operator.summary().isPaused;
  reportLimits({ ...node.base, self: self.peer, swarm, downloads, memberReports, isPaused }, lifecycle);
  const findImage = (what: string, fetches: readonly DownloadSummary[]): string | undefined => {
    const known = fetches.map(({ image }) => ({ image, name: labels.of(image as ImageRef).name }));
    return matchImages(what, known)[0]?.image;
  };
  /** `what` is a download ID, or an image name, ID or ID prefix. */
  const find = (what: string): DownloadExplanation | undefined => {
    const image = findImage(what, downloads.recent());
    return downloads.explain(what) ?? (image === undefined ? undefined : downloads.explain(image));
  };
  memberReports.provide('fetches', (query) => {
    const most = tryParse(v.object({ most: v.number() }), query)?.most;
    return most === undefined ? downloads.recent() : notableDownloads(downloads.recent(), most);
  });
  memberReports.provide('fetch', (query) => {
    const what = tryParse(v.object({ fetch: v.string() }), query)?.fetch;
    // Returning undefined would refuse the request.
    return what === undefined ? undefined : (find(what) ?? NO_RECORD);
  });
  const request = async (
    peer: PeerId,
    name: 'fetches' | 'fetch',
    query: unknown,
    signal: AbortSignal,
  ): Promise<unknown> => {
    try {
      return await swarm.requestReport(peer, name, query, { signal });
    } catch (cause) {
      if (errorCode(cause) !== 'SWARM_REFUSED') throw cause;
      throw new DaemonError(
        'DAEMON_READ_REFUSED',
        `${peer} refused to show ${name === 'fetch' ? 'this download' : 'its downloads'}, because it responds only to seeders. Run the command on that host or on a seeder`,
        { cause, details: { peer, report: name } },
      );
    }
  };
  const findOn = async (peer: PeerId, what: string, signal: AbortSignal): Promise<DownloadExplanation | undefined> => {
    let answer = await request(peer, 'fetch', { fetch: what }, signal);
    if (answer === NO_RECORD) {
      // A host does not know the names of the private snapshots that it only stores.
      const image = findImage(what, parseRemoteDownloads(await request(peer, 'fetches', {}, signal)));
      if (image !== undefined) answer = await request(peer, 'fetch', { fetch: image }, signal);
    }
    return answer === NO_RECORD ? undefined : parseRemoteDownload(answer);
  };
  /** Returns the peer ID of the node that the caller selected, or undefined for the local node. */
  const hostOf = ({ host }: { readonly host?: unknown }): PeerId | undefined => {
    const peer =
      typeof host !== 'string' || host === ''
        ? self.peer
        : findMember(host, [{ ...self, addresses: network.addresses() }, ...swarm.members()]);
    return peer === self.peer ? undefined : peer;
  };
  node.serve(listFetches, async ({ args, signal }) => {
    const peer = hostOf(args);
    const fetches =
      peer === undefined ? downloads.recent() : parseRemoteDownloads(await request(peer, 'fetches', {}, signal));
    const names = hostNames();
    return (await nameDownloads(images, fetches, { signal })).map((fetch) => summaryWithHosts(fetch, names));
  });
  node.serve(explainFetch, async ({ args, signal }) => {
    const fetch = textOf(args, 'rest');
    const peer = hostOf(args);
    const found = peer === undefined ? find(fetch) : await findOn(peer, fetch, signal);
    const [named] = await nameDownloads(images, found ? [found] : [], { signal });
    if (named) return explanationWithHosts(named, hostNames());
    const host = String(args.host);
    const [who, list] = peer === undefined ? ['this host', 'quarry explain'] : [host, `quarry explain @${host}`];
    throw new DaemonError(
      'DAEMON_IMAGE_NOT_FOUND',
      `${who} has no record of download ${JSON.stringify(fetch)}. Run "${list}" to list recent downloads`,
      { details: { fetch } },
    );
  });
}

function addCommands(cli: Cli): void {
  const command = cli.program
    .command('explain')
    .argument('[download]', 'Download ID, or an image to explain its latest download; append @HOST for another host')
    .description('Explain why a download was slow, or list recent downloads')
    .addHelpText('after', examples('quarry explain', 'quarry explain debian-12@compute-7'));
  cli.run(command, async ({ send, print }, _, [what = '']) => {
    const at = what.lastIndexOf('@');
    const name = at < 0 ? what : what.slice(0, at);
    const host = what.slice(name.length + 1);
    if (name !== '') {
      const explanation = await send(explainFetch, { rest: name, host });
      return await print(explanation, explanationText);
    }
    const downloads = (await send(listFetches, { host })).toSorted((a, b) => b.durationMs - a.durationMs);
    await print(downloads, downloadsText);
  });
}

const BAR = 40;

function explanationText(download: DownloadExplanation): string {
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

function downloadsText(downloads: readonly DownloadSummary[]): string {
  if (downloads.length === 0) return 'No downloads yet.';
  const fixes = downloads.flatMap(({ slowUnshelve: slow }) => (slow ? `Fix (${slow.cause}): ${slow.fix}` : []));
  const table = textTable(
    ['download', 'image', 'purpose', 'duration', 'size', 'from store', 'main cause'],
    downloads.map(({ fetch, image, imageName, durationMs, isOk, imageBytes, bytesBySource, cause, ...purpose }) => [
      fetch,
      imageName ?? image,
      purposeText(purpose),
      `${(durationMs / 1000).toFixed(2)} s`,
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
