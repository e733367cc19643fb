/** `quarry images`, `quarry gc` and `quarry purge`: list, evict and delete cached images. */
import type { ImageListing } from '@quarry/summaries';
import { formatBytes } from '@quarry/runtime';
import { Option } from 'commander';
import { parseOption } from '../../cli/cli-error.ts';
import { examples } from '../../cli/command-help.ts';
import { addConfirmFlags, confirm } from '../../cli/confirm.ts';
import type { ConfirmFlags } from '../../cli/confirm.ts';
import type { Cli } from '../../cli/feature-cli.ts';
import { shortId, textTable } from '../../cli/terminal.ts';
import { size } from '../../config/value-kind.ts';
import * as api from '../../control/control-api.ts';
import type { Feature } from '../../node/node.ts';
import { showUsage, type CacheByProject, type CacheShare } from './api.ts';
import { addPurge } from './purge-command.ts';

export const images: Feature = {
  name: 'images',
  addCommands(cli) {
    addImages(cli);
    addGc(cli);
    addPurge(cli);
  },
  async open(node) {
    const { connectImages } = await import('./connect-images.ts');
    connectImages(node);
  },
};

function addImages(cli: Cli): void {
  const command = cli.program
    .command('images')
    .description('List the images that this host has cached or can download')
    .option('--by-demand', 'Sort by requests per day (cluster-wide on a seeder, local on a node)')
    .addOption(new Option('--by-project', "Total this host's cache by project").conflicts('byDemand'))
    .addHelpText('after', examples('quarry images', 'quarry images --by-demand', 'quarry images --by-project'));
  cli.run(command, async ({ send, terminal }, { byDemand, byProject }: { byDemand?: boolean; byProject?: boolean }) => {
    if (byProject) return terminal.result(await send(showUsage), usageText);
    terminal.result(await send(api.listImages, { byDemand }), (images) =>
      imagesText(byDemand ? images : images.toSorted((a, b) => a.name.localeCompare(b.name))),
    );
  });
}

function usageText(usage: CacheByProject): string {
  const hasBaseFiles = usage.presentBytes > usage.cachedBytes;
  const rowOf = (title: string, { images: count, cachedBytes, presentBytes }: CacheShare): string[] => [
    title,
    String(count),
    formatBytes(cachedBytes),
    hasBaseFiles ? formatBytes(presentBytes - cachedBytes) : '',
  ];
  const rows = usage.projects.map((share) => rowOf(share.project ?? '(public)', share));
  return textTable(['project', 'images', 'cached', "in Nova's base files"], [...rows, rowOf('total', usage)]);
}

function imagesText(images: readonly ImageListing[]): string {
  if (images.length === 0) return 'No images are cached on this host or available for download.';
  return textTable(
    ['name', 'id', 'size', 'cached', 'requests/day', 'scope', ''],
    images.map(({ image, name, imageBytes, localBytes, rawImageBytes, perDay, dedupScope, isPinned, isTrusted }) => [
      name,
      shortId({ image, name }),
      formatBytes(imageBytes),
      localBytes === undefined ? '-' : formatBytes(localBytes),
      perDay.toFixed(1),
      dedupScope,
      [
        ...(rawImageBytes ? [`raw image ${formatBytes(rawImageBytes)}`] : []),
        ...(isPinned ? ['pinned'] : []),
        ...(isTrusted ? [] : ['untrusted']),
      ].join(', '),
    ]),
  );
}

function addGc(cli: Cli): void {
  const command = addConfirmFlags(
    cli.program
      .command('gc')
      .description('Shrink the cache by evicting the least recently used images')
      .option('--max <size>', 'Target cache size, instead of the configured limit'),
  ).addHelpText('after', examples('quarry gc --dry-run', 'quarry gc --max 20GiB'));
  cli.run(command, async (session, { max, ...flags }: ConfirmFlags & { max?: string }) => {
    const { send, terminal } = session;
    const maxBytes = max === undefined ? undefined : parseOption('--max', max, size);
    const preview = () => send(api.previewEviction, { maxBytes });
    if (!(await confirm(session, flags, preview, (list) => `To be evicted, fully or in part: ${list}`))) return;
    terminal.result(
      await send(api.evictPacks, { maxBytes }),
      ({ evictedBytes, keptBytes, protectedBytes }) =>
        `Freed ${formatBytes(evictedBytes)}. The cache now holds ${formatBytes(keptBytes)}, of which ${formatBytes(protectedBytes)} cannot be evicted.`,
    );
  });
}
