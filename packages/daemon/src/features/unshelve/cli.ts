import { collect, examples } from '../../cli/command-help.ts';
import type { Cli } from '../../cli/feature-cli.ts';
import type { PlacerOptions } from './placer/run-placer.ts';

export function addCommands(cli: Cli): void {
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
