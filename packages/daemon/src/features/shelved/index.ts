/** `quarry shelved`: which shelved snapshots are ready, and why the others are not. Documentation: docs/planning.md. */
import { examples } from '../../cli/command-help.ts';
import type { Cli } from '../../cli/feature-cli.ts';
import { ControlError } from '../../control/control-error.ts';
import type { Feature } from '../../node/node.ts';
import { showShelved } from './api.ts';
import { shelvedText } from './shelved-text.ts';

export const shelved: Feature = {
  name: 'shelved',
  addCommands,
  async open(node) {
    node.serve(showShelved, async () => {
      if (node.self.role !== 'seeder')
        throw new ControlError('CONTROL_BAD_REQUEST', 'this host is a node: run this command on a seeder');
      const readiness = await node.shelved.readiness();
      if (readiness) return { snapshots: readiness.forecasts };
      throw new ControlError(
        'CONTROL_BAD_REQUEST',
        'this seeder has not counted the shelved snapshots yet. Try again in a minute, and check that its origin is Glance',
      );
    });
  },
};

function addCommands(cli: Cli): void {
  const command = cli.program
    .command('shelved')
    .description('On a seeder: list the shelved snapshots that are not ready, and why')
    .option('--all', 'Also list the ready snapshots. --json always has all')
    .addHelpText('after', examples('quarry shelved', 'quarry shelved --all'));
  cli.run(command, async ({ send, terminal }, { all = false }: { readonly all?: boolean }) => {
    terminal.result(await send(showShelved), ({ snapshots }) => shelvedText(snapshots, { listsAll: all }));
  });
}
