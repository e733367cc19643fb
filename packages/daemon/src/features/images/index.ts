/** `quarry images`, `quarry gc` and `quarry purge`: list, evict and delete cached images. */
import type { ImageListing } from '@quarry/summaries';
import { counted, formatBytes } from '@quarry/runtime';
import { parseOption } from '../../cli/cli-error.ts';
import { examples } from '../../cli/command-help.ts';
import { addConfirmFlags, confirm } from '../../cli/confirm.ts';
import type { ConfirmFlags } from '../../cli/confirm.ts';
import type { Cli } from '../../cli/feature-cli.ts';
import { shortId, textTable } from '../../cli/terminal.ts';
import { size } from '../../config/value-kind.ts';
import * as api from '../../control/control-api.ts';
import type { Feature } from '../../node/node.ts';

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
    .addHelpText('after', examples('quarry images', 'quarry images --by-demand'));
  cli.run(command, async ({ send, terminal }, { byDemand }: { byDemand?: boolean }) =>
    terminal.result(await send(api.listImages, { byDemand }), (images) =>
      imagesText(byDemand ? images : images.toSorted((a, b) => a.name.localeCompare(b.name))),
    ),
  );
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

const BORROWED_DATA_REMAINS =
  'These shelved snapshots borrow chunks from a deleted image. Those chunks stay cached until the snapshots are purged or deleted:';

function addPurge(cli: Cli): void {
  const command = addConfirmFlags(
    cli.program
      .command('purge')
      .argument('<image>', 'Image name, ID or ID prefix; or "project:<id>" or "all" for multiple images')
      .description("Delete images from this host's cache, but not from Glance")
      .option('--cluster', 'Delete the images from all hosts'),
  ).addHelpText('after', examples('quarry purge debian-12 --dry-run', 'quarry purge project:8f1c --cluster'));
  cli.run(command, async (session, flags: ConfirmFlags & { cluster?: boolean }, [what = '']) => {
    const { send, terminal } = session;
    const isClusterWide = flags.cluster === true;
    const where = isClusterWide ? 'from all hosts. On this host:' : 'from this host:';
    const preview = () => send(api.previewPurge, { what });
    if (!(await confirm(session, flags, preview, (list) => `To be deleted ${where} ${list}`))) return;
    terminal.result(
      await send(api.purgeImages, { what, isClusterWide }),
      ({ images, bytes, clusterWideCount: notified, borrowers }) =>
        [
          `Deleted ${counted(images.length, 'image')} from this host and freed ${formatBytes(bytes)}.`,
          ...(isClusterWide ? [`The other hosts were instructed to delete ${counted(notified, 'image')}.`] : []),
          ...(borrowers.length > 0 ? [BORROWED_DATA_REMAINS, ...borrowers.map((snapshot) => `  ${snapshot}`)] : []),
        ].join('\n'),
    );
  });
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
