/**
 * Prepares the disks of unshelved instances, so that Nova need not download their snapshots. Documentation:
 * docs/unshelve.md.
 */
import { join } from 'node:path';
import { trustHostAuthorities } from '@quarry/runtime';
import { collect, examples } from '../../cli/command-help.ts';
import type { Cli } from '../../cli/feature-cli.ts';
import { text } from '../../config/value-kind.ts';
import { counter, histogram } from '../../metrics/core-metrics.ts';
import type { Feature } from '../../node/node.ts';
import type { PlacerOptions } from './placer/run-placer.ts';

export const metrics = {
  quarry_unshelve_disks_total: counter(
    'Disks of unshelved instances, by result: prepared by Quarry, or downloaded by Nova as a whole snapshot.',
    'result',
  ),
  quarry_unshelve_seconds: histogram('Time to prepare the disk of an unshelved instance.'),
};

const settings = {
  nova: {
    kind: text,
    default: '',
    flag: 'unshelve-nova',
    doc: 'URL of the Nova API, such as "http://controller:8774/v2.1". With it, Quarry prepares the disks of unshelved instances instead of giving Nova their whole snapshots. It asks Nova for the state and the flavor of the instance. Needs `quarry-placer.socket`. Empty: Nova downloads snapshots.',
  },
  instancesPath: {
    kind: text,
    default: '/var/lib/nova/instances',
    flag: 'unshelve-instances',
    doc: '`instances_path` of Nova. Quarry looks there for disks that failed unshelves have left, and reads the original images in `_base`.',
  },
  placer: {
    kind: text,
    default: '/run/quarry/placer.sock',
    flag: 'unshelve-placer',
    doc: 'Socket of `quarry placer`, which writes the disks as the user of Nova.',
  },
};

export const unshelve: Feature<typeof settings, typeof metrics> = {
  name: 'unshelve',
  settings,
  metrics,
  addCommands,
  async open(node) {
    const { nova: novaUrl, instancesPath, placer: socketPath } = node.settings;
    if (novaUrl === '') {
      const { refuseStaleDisk } = await import('./refuse-stale-disk.ts');
      return node.prepareDisks({ plan: (image) => refuseStaleDisk(image, instancesPath) });
    }
    const { unlessCutOff } = await import('../../cluster/unless-cut-off.ts');
    const { createBaseDigests } = await import('./base-digests.ts');
    const { checkPlacer } = await import('./check-placer.ts');
    const { createNovaApi } = await import('./nova-api.ts');
    const { createPlacerClient } = await import('./placer-client.ts');
    const { createPreparer } = await import('./preparer.ts');
    if (novaUrl.startsWith('https:')) trustHostAuthorities();
    const nova = createNovaApi({ url: novaUrl });
    const placer = createPlacerClient({ socketPath });
    node.addCheck('unshelve', (waiting) => checkPlacer({ placer, nova, instancesPath }, waiting));
    const baseDigests = createBaseDigests(node, { directory: join(node.config.node.dataDirectory, 'base-digests') });
    node.prepareDisks(
      createPreparer({ ...node, ...unlessCutOff(node.swarm), baseDigests, placer, nova, instancesPath }),
    );
  },
};

function addCommands(cli: Cli): void {
  const command = cli.program
    .command('placer')
    .description('Write the disks of unshelved instances, as the user of nova-compute')
    .option('--listen <path>', 'Listen here, if systemd provides no socket')
    .option('--nova-config <file>', 'Configuration of Nova. Repeat it for more files', collect)
    .option('--nova-set <key=value>', 'A setting of Nova, such as libvirt.images_type=qcow2', collect)
    .addHelpText(
      'after',
      examples(
        'systemctl enable --now quarry-placer.socket',
        'sudo -u nova quarry placer --listen /run/quarry/placer.sock',
      ),
    );
  cli.run(
    command,
    async (session, options: PlacerOptions) => {
      const { runPlacer } = await import('./placer/run-placer.ts');
      await runPlacer(options, session);
    },
    { isLocalOnly: true },
  );
}
