/**
 * Commands that prevent an operator from removing Quarry while Nova depends on it. The package scripts and
 * `quarry-fuse.service` run them.
 */
import { examples } from '../../cli/command-help.ts';
import type { Feature } from '../../node/node.ts';

const NO_DEPENDENTS = 'Nothing depends on Quarry on this host: not Nova, any instance or any other host.';

export const removal: Feature = {
  name: 'removal',
  addCommands(cli) {
    const dependents = cli.program
      .command('dependents')
      .description('List instances and services that depend on Quarry; exit non-zero if there are any')
      .option('--files', 'List only what depends on quarry-fuse')
      .addHelpText('after', examples('sudo quarry dependents', 'sudo quarry dependents -c /etc/quarry/seeder.toml'));
    cli.run(dependents, async (session, { files = false }: { readonly files?: boolean }) => {
      const { refuseDependents } = await import('./commands.ts');
      await refuseDependents(session, { isOnlyFiles: files });
      session.terminal.result({ dependents: [] }, () =>
        files ? 'Nothing depends on quarry-fuse on this host.' : NO_DEPENDENTS,
      );
    });
    const remove = cli.program
      .command('remove-images')
      .description('Delete all cached images once Quarry is stopped, keeping any file that Nova uses')
      .addHelpText('after', examples('sudo quarry remove-images', 'sudo quarry remove-images --data /srv/quarry'));
    cli.run(remove, async (session) => {
      const { removeImages } = await import('./commands.ts');
      await removeImages(session);
    });
  },
};
