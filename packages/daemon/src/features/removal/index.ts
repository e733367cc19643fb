/**
 * Commands that prevent an operator from removing Quarry while Nova depends on it. The package scripts and
 * `quarry-fuse.service` run them.
 */
import { examples } from '../../cli/command-help.ts';
import type { Feature } from '../../node/node.ts';

const NO_DEPENDENTS = 'Neither Nova, nor an instance, nor another host needs Quarry here.';

export const removal: Feature = {
  name: 'removal',
  addCommands(cli) {
    const dependents = cli.program
      .command('dependents')
      .description('Name what needs Quarry on this host, and fail if anything does')
      .option('--files', 'Only what needs quarry-fuse')
      .addHelpText('after', examples('sudo quarry dependents', 'sudo quarry dependents -c /etc/quarry/seeder.toml'));
    cli.run(dependents, async (session, { files = false }: { readonly files?: boolean }) => {
      const { refuseDependents } = await import('./commands.ts');
      await refuseDependents(session, { isOnlyFiles: files });
      session.terminal.result({ dependents: [] }, () => (files ? 'Nothing needs quarry-fuse here.' : NO_DEPENDENTS));
    });
    const remove = cli.program
      .command('remove-images')
      .description('Delete all images of a stopped Quarry, and no file that Nova uses')
      .addHelpText('after', examples('sudo quarry remove-images', 'sudo quarry remove-images --data /srv/quarry'));
    cli.run(remove, async (session) => {
      const { removeImages } = await import('./commands.ts');
      await removeImages(session);
    });
  },
};
