/** `quarry purge`. See "Erase a tenant's data" in docs/security.md. */
import { counted, formatBytes, printableData } from '@quarry/runtime';
import { hostLines } from '@quarry/summaries/orders';
import { examples } from '../../cli/command-help.ts';
import { addConfirmFlags, confirm } from '../../cli/confirm.ts';
import type { ConfirmFlags } from '../../cli/confirm.ts';
import type { Cli } from '../../cli/feature-cli.ts';
import { printOrder } from '../../cli/orders.ts';
import * as api from '../../control/control-api.ts';

const BORROWED_DATA_REMAINS =
  'These shelved snapshots borrow chunks from a deleted image. Those chunks stay cached until the snapshots are purged or deleted:';
const BASE_FILES_REMAIN =
  "These files remain in Nova's _base. By default, Nova deletes each one a day after its last instance on that host is gone:";
const LASTS =
  'Seeders will not read these images in the background again. To bring one back, prefetch it by ID, or seed its file again.';

export function addPurge(cli: Cli): void {
  const command = addConfirmFlags(
    cli.program
      .command('purge')
      .argument('<image>', 'Image name, ID or ID prefix; or "project:<full ID>" or "all" for multiple images')
      .description("Delete images from this host's cache, but not from Glance")
      .option('--cluster', 'On a seeder: delete the images from all hosts, including offline ones when they return'),
  ).addHelpText('after', examples('quarry purge debian-12 --dry-run', 'quarry purge project:PROJECT_ID --cluster'));
  cli.run(command, async (session, flags: ConfirmFlags & { cluster?: boolean }, [what = '']) => {
    const { send } = session;
    const isClusterWide = flags.cluster === true;
    const where = isClusterWide ? 'from all hosts. On this host:' : 'from this host:';
    let ofHosts: readonly string[] = [];
    const preview = async () => {
      const affected = await send(api.previewPurge, { what, isClusterWide });
      const lines = hostLines(printableData(affected.hosts ?? []));
      ofHosts = lines.length > 0 ? ['On each host:', ...lines] : [];
      return affected;
    };
    const question = (list: string): string => [`To be deleted ${where} ${list}`, ...ofHosts].join('\n');
    if (!(await confirm(session, flags, preview, question))) return;
    const report = await send(api.purgeImages, { what, isClusterWide });
    await printOrder(session, report, ({ images, bytes, borrowers, baseFiles = [] }) => [
      isClusterWide
        ? LASTS
        : `Deleted ${counted(images.length, 'image')} from this host and freed ${formatBytes(bytes)}.`,
      ...(borrowers.length > 0 ? [BORROWED_DATA_REMAINS, ...borrowers.map((snapshot) => `  ${snapshot}`)] : []),
      ...(baseFiles.length > 0 ? [BASE_FILES_REMAIN] : []),
      ...baseFiles.map(({ host, path, image }) => `  ${host}: ${path} (image ${image})`),
    ]);
  });
}
