/** `quarry explain`: shows the history of a shelved instance, and where a download spent its time. */
import { summaryPaths } from '@quarry/summaries';
import type { DownloadExplanation, DownloadSummary, InstanceHistory, ListedDownload } from '@quarry/summaries';
import type { ImageRef, PeerId } from '@quarry/content';
import { codesOf, createLifecycle, errorCode, messageOf } from '@quarry/runtime';
import { tryParse } from '@quarry/runtime/schema';
import * as v from 'valibot';
import { examples } from '../../cli/command-help.ts';
import type { Cli } from '../../cli/feature-cli.ts';
import { findMember, matchMembers } from '../../cluster/member-names.ts';
import { DaemonError } from '../../common/daemon-error.ts';
import { query, textOf } from '../../control/control-call.ts';
import type { SendCall } from '../../control/control-client.ts';
import type { Feature, Node } from '../../node/node.ts';
import { downloadsText, explanationText, historyText } from './explain-text.ts';

/** `host` selects another node by peer ID, peer ID suffix, address, or the name of a zone that has only one node. */
export const listFetches = query<readonly ListedDownload[], { host?: string }>(summaryPaths.fetches);
/** Explains one download. `rest` is a download ID, or an image to select its latest download. */
export const explainFetch = query<DownloadExplanation, { rest: string; host?: string }>(`${summaryPaths.fetches}/*`);
/** Without `host`, a seeder asks every host. */
const showInstance = query<InstanceHistory, { what: string; host?: string }>(summaryPaths.instance);

const NO_HISTORY: InstanceHistory = { instance: null, project: null, snapshots: [], unreachable: [], notes: [] };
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
  const { ambiguous, matchImages } = await import('../../images/image-names.ts');
  const { nameDownloads } = await import('../../images/name-downloads.ts');
  const { reportLimits } = await import('./report-limits.ts');
  const { openHistory } = await import('./connect-explain.ts');
  const lifecycle = createLifecycle();
  node.onClose(() => lifecycle.close());
  const isPaused = (): boolean => node.operator.summary().isPaused;
  reportLimits({ ...node.base, self: self.peer, swarm, downloads, memberReports, isPaused }, lifecycle);
  const findHistory = await openHistory(node, lifecycle);
  const matching = (what: string, fetches: readonly DownloadSummary[]) => {
    const sizes = new Map(fetches.map(({ image, imageBytes }) => [image as ImageRef, imageBytes]));
    return matchImages(
      what,
      Array.from(sizes, ([image, imageBytes]) => ({ image, imageBytes, name: labels.of(image).name })),
    );
  };
  /** @throws DaemonError DAEMON_IMAGE_AMBIGUOUS */
  const findImage = (what: string, fetches: readonly DownloadSummary[]): string | undefined => {
    const found = matching(what, fetches);
    if (found.length > 1) throw ambiguous(what, found);
    return found[0]?.image;
  };
  /** `what` is a download ID, or an image name, ID or ID prefix. */
  const find = (what: string): DownloadExplanation | undefined => {
    return downloads.explain(what) ?? downloads.explain(findImage(what, downloads.recent()) ?? what);
  };
  memberReports.provide('fetches', (query) => {
    const most = tryParse(v.object({ most: v.number() }), query)?.most;
    return most === undefined ? downloads.recent() : notableDownloads(downloads.recent(), most);
  });
  memberReports.provide('fetch', (query) => {
    const what = tryParse(v.object({ fetch: v.string() }), query)?.fetch;
    // Returning undefined would refuse the request.
    if (what === undefined) return undefined;
    // The requester then searches the list of downloads itself, and reports the ambiguity.
    return (matching(what, downloads.recent()).length > 1 ? undefined : find(what)) ?? NO_RECORD;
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
    if (typeof host !== 'string' || host === '') return undefined;
    const connected = [{ ...self, addresses: network.addresses() }, ...swarm.members()];
    if (matchMembers(host, connected).length === 0 && [...hostNames().values()].includes(host))
      throw new DaemonError(
        'DAEMON_BAD_REQUEST',
        `the host ${JSON.stringify(host)} is not connected, so it cannot be asked`,
      );
    const peer = findMember(host, connected);
    return peer === self.peer ? undefined : peer;
  };
  node.serve(listFetches, async ({ args, signal }) => {
    const peer = hostOf(args);
    const fetches =
      peer === undefined ? downloads.recent() : parseRemoteDownloads(await request(peer, 'fetches', {}, signal));
    const names = hostNames();
    return (await nameDownloads(images, fetches, { signal })).map((fetch) => summaryWithHosts(fetch, names));
  });
  node.serve(showInstance, async ({ args, signal }) => {
    const what = textOf(args, 'what');
    const peer = args.host ? (hostOf(args) ?? self.peer) : undefined;
    // Do not query the cluster about one of this host's downloads, or about a public image.
    const isPublic = ({ image, name }: { image: ImageRef; name: string }): boolean =>
      name !== image && !labels.of(image).isOfUser;
    const isLocal = downloads.explain(what)?.fetch === what || matching(what, downloads.recent()).some(isPublic);
    return peer === undefined && isLocal ? NO_HISTORY : await findHistory(what, { peer, signal });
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
    .argument(
      '[what]',
      'Instance UUID, Nova request ID, snapshot, image or download ID; append @HOST to ask only that host',
    )
    .description("Show an instance's shelves and unshelves, explain a slow download, or list recent downloads")
    .addHelpText(
      'after',
      examples('quarry explain', 'quarry explain web-shelved', 'quarry explain debian-12@compute-7'),
    );
  cli.run(command, async ({ send, print }, _, [text = '']) => {
    if (text === '' || text.lastIndexOf('@') === 0) {
      const downloads = await send(listFetches, { host: text.slice(1) });
      return await print(
        downloads.toSorted((a, b) => b.durationMs - a.durationMs),
        downloadsText,
      );
    }
    const { what, host, history } = await askForHistory(send, text);
    const latest = history.snapshots.at(-1);
    if (!latest) {
      const found = await send(explainFetch, { rest: what, host }).catch((cause: unknown) => {
        if (!isNotFound(cause)) throw cause;
        const details = { fetch: what, codes: codesOf(cause), unreachable: history.unreachable, lines: history.notes };
        throw new DaemonError(
          'DAEMON_IMAGE_NOT_FOUND',
          `no shelve or unshelve matches ${JSON.stringify(what)}, and ${messageOf(cause)}`,
          { details },
        );
      });
      return await print(found, explanationText);
    }
    const unshelve = latest.events.findLast(({ download }) => download)?.download;
    // Before the unshelve, the host that was asked may have downloaded the snapshot as a replica or to sign it.
    const download = unshelve ?? (await findDownload(send, latest.image, host));
    const isRepeat = download?.via === 'shelve' && latest.events.some(({ kind }) => kind === 'shelve');
    const isShown = download !== undefined && download.via !== 'seed' && !isRepeat;
    await print({ ...download, ...history }, (shown) =>
      [historyText(shown), ...(isShown ? [explanationText(shown as DownloadExplanation)] : [])].join('\n\n'),
    );
  });
}

/** Splits `WHAT@HOST`, unless no host has that name and a snapshot's own name contains the "@". */
async function askForHistory(
  send: SendCall,
  text: string,
): Promise<{ what: string; host: string; history: InstanceHistory }> {
  const at = text.lastIndexOf('@');
  const [what, host] = at < 0 ? [text, ''] : [text.slice(0, at), text.slice(at + 1)];
  try {
    return { what, host, history: await send(showInstance, { what, host }) };
  } catch (error) {
    if (host === '' || !codesOf(error).includes('DAEMON_BAD_REQUEST')) throw error;
    const history = await send(showInstance, { what: text });
    if (history.snapshots.length === 0) throw error;
    return { what: text, host: '', history };
  }
}

function findDownload(send: SendCall, image: string, host: string): Promise<DownloadExplanation | undefined> {
  return send(explainFetch, { rest: image, host }).catch((error: unknown) => {
    if (isNotFound(error)) return undefined;
    throw error;
  });
}

function isNotFound(error: unknown): boolean {
  return codesOf(error).includes('DAEMON_IMAGE_NOT_FOUND');
}
