/**
 * Prepares base files and the disks of unshelved instances, so that Nova need not download their images. Documentation:
 * docs/unshelve.md.
 */
import { join, resolve } from 'node:path';
import { novaLazyDirectory } from '@quarry/files/protocol';
import type { PreparedDisks } from '@quarry/gateway';
import { trustHostAuthorities } from '@quarry/runtime';
import { collect, examples } from '../../cli/command-help.ts';
import type { Cli } from '../../cli/feature-cli.ts';
import { choice, duration, text } from '../../config/value-kind.ts';
import { counter, histogram } from '../../metrics/core-metrics.ts';
import type { Feature, Node } from '../../node/node.ts';
import type { Placer } from './placer/placer.ts';
import type { PlacerOptions } from './placer/run-placer.ts';

export const metrics = {
  quarry_unshelve_disks_total: counter(
    'Disks of unshelved instances, by result: prepared by Quarry, or downloaded by Nova as a whole snapshot.',
    'result',
  ),
  quarry_unshelve_seconds: histogram('Time to prepare the disk of an unshelved instance.'),
  quarry_base_files_total: counter(
    'Base files that Nova lacked, by result: whole or lazy from Quarry, or downloaded by Nova.',
    'result',
  ),
  quarry_base_file_seconds: histogram('Time that Nova waited for a base file from Quarry, by result.', 'result'),
};

const settings = {
  nova: {
    kind: text,
    default: '',
    flag: 'unshelve-nova',
    doc: 'URL of the Nova API, such as "http://controller:8774/v2.1". With it, Quarry prepares the disks of unshelved instances instead of giving Nova their whole snapshots. It asks Nova for the state and the flavor of the instance. Needs `quarry-placer.socket`. Empty: Nova downloads snapshots.',
  },
  baseFiles: {
    kind: choice('off', 'whole', 'lazy'),
    default: 'off',
    flag: 'unshelve-base-files',
    doc: 'Whether Quarry writes the raw file of an image into `_base`, so that Nova neither downloads nor converts it. "whole": Nova waits for the file. "lazy": the instance starts at once, and its reads wait for their blocks. Needs `quarry-placer.socket`, and for "lazy" also `quarry-files.service`.',
  },
  readTimeoutMs: {
    kind: duration,
    default: 300_000,
    flag: 'unshelve-read-timeout',
    doc: 'A guest gets an I/O error if no source sends a block of a lazy base file within this time.',
  },
  instancesPath: {
    kind: text,
    default: '/var/lib/nova/instances',
    flag: 'unshelve-instances',
    doc: '`instances_path` of Nova. Quarry looks there for disks that failed unshelves have left, reads the original images in `_base`, and writes base files to `_base/quarry`.',
  },
  placer: {
    kind: text,
    default: '/run/quarry-placer.sock',
    flag: 'unshelve-placer',
    doc: 'Socket of `quarry placer`, which writes disks and base files as the user of Nova.',
  },
};

export const unshelve: Feature<typeof settings, typeof metrics> = {
  name: 'unshelve',
  settings,
  metrics,
  addCommands,
  async open(node) {
    const { openBaseFiles } = await import('./open-base-files.ts');
    const { createPlacerClient } = await import('./placer-client.ts');
    const placer = createPlacerClient({ socketPath: node.settings.placer });
    const disks = await openDisks(node, placer);
    const bases = await openBaseFiles(node, placer);
    node.prepareDisks({
      plan: async (...requested) => (await disks.plan(...requested)) ?? (await bases?.plan(...requested)),
    });
  },
};

export type UnshelveNode = Node<typeof settings, typeof metrics>;

async function openDisks(node: UnshelveNode, placer: Placer): Promise<PreparedDisks> {
  const { nova: novaUrl, instancesPath, baseFiles } = node.settings;
  if (novaUrl === '') {
    const { refuseStaleDisk } = await import('./refuse-stale-disk.ts');
    return { plan: (image) => refuseStaleDisk(image, instancesPath) };
  }
  const { unlessCutOff } = await import('../../cluster/unless-cut-off.ts');
  const { createBaseDigests } = await import('./base-digests.ts');
  const { checkPlacer } = await import('./check-placer.ts');
  const { createNovaApi } = await import('./nova-api.ts');
  const { createPreparer } = await import('./preparer.ts');
  const { planMsFor } = await import('./run-preparation.ts');
  if (novaUrl.startsWith('https:')) trustHostAuthorities();
  const nova = createNovaApi({ url: novaUrl });
  node.addCheck('unshelve', (abortOptions) => checkPlacer({ placer, nova, instancesPath }, abortOptions));
  const baseDigests = createBaseDigests(node, { directory: join(node.config.node.dataDirectory, 'base-digests') });
  const baseFile = baseFiles === 'off' ? undefined : { directory: novaLazyDirectory(resolve(instancesPath)) };
  const parts = { baseDigests, baseFile, placer, nova, instancesPath, planMs: planMsFor(node.config.gateway) };
  return createPreparer({ ...node, ...unlessCutOff(node.swarm), ...parts });
}

function addCommands(cli: Cli): void {
  addPlacerCommand(cli);
  const command = cli.program
    .command('base-directory')
    .description('Create the directory for base files, as root before the daemon starts')
    .option('--user <name>', 'User of the daemon', 'quarry')
    .option('--link <path>', 'Link to the directory, for ReadWritePaths=', '/run/quarry-base-files')
    .addHelpText(
      'after',
      examples('sudo quarry base-directory', 'sudo quarry base-directory --config /etc/quarry/quarry.toml'),
    );
  cli.run(
    command,
    async (session, options: { readonly user: string; readonly link: string }) => {
      const { unshelve: given } = session.config() as unknown as { readonly unshelve: UnshelveNode['settings'] };
      const { provideBaseDirectory } = await import('./base-directory.ts');
      await provideBaseDirectory(resolve(given.instancesPath, '_base'), {
        ...options,
        isOn: given.baseFiles !== 'off',
      });
    },
    { isLocalOnly: true },
  );
}

function addPlacerCommand(cli: Cli): void {
  const command = cli.program
    .command('placer')
    .description('Write disks and base files, as the user of nova-compute')
    .option('--listen <path>', 'Listen here, if systemd provides no socket')
    .option('--nova-config <file>', 'Configuration of Nova. Repeat it for more files', collect)
    .option('--nova-set <key=value>', 'A setting of Nova, such as libvirt.images_type=qcow2', collect)
    .addHelpText(
      'after',
      examples(
        'systemctl enable --now quarry-placer.socket',
        'sudo -u nova quarry placer --listen /var/lib/nova/quarry-placer.sock',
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
