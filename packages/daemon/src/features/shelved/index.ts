/** `quarry shelved`: shows which shelved snapshots are ready, and why the others are not. See docs/planning.md. */
import { createLifecycle } from '@quarry/runtime';
import { summaryPaths } from '@quarry/summaries';
import type { ShelvedHistory, UnreadySnapshot } from '@quarry/summaries';
import { examples } from '../../cli/command-help.ts';
import type { Cli } from '../../cli/feature-cli.ts';
import { reasonOf, SHELVED_CHECK, shelvedFindings, summarizeReasons } from '../../common/unready-reasons.ts';
import { query } from '../../control/control-call.ts';
import { ControlError } from '../../control/control-error.ts';
import type { Feature, Node } from '../../node/node.ts';
import { showShelved } from './api.ts';
import { shelvedText } from './shelved-text.ts';

export const shelved: Feature = { name: 'shelved', addCommands, open };

async function open(node: Node): Promise<void> {
  const { base, disk, images } = node;
  const { clock, logger, config } = base;
  const isSeeder = disk.self.role === 'seeder';
  const readiness = () => images.shelved.readiness();
  node.serve(showShelved, async () => {
    if (!isSeeder)
      throw new ControlError('CONTROL_BAD_REQUEST', 'this host is not a seeder: run this command on a seeder');
    const counted = await readiness();
    if (counted) return { snapshots: counted.forecasts, slowHosts: counted.slowHosts ?? [] };
    throw new ControlError(
      'CONTROL_BAD_REQUEST',
      'this seeder has not evaluated the shelved snapshots yet. Try again in a minute, and check that its origin is Glance',
    );
  });
  if (!isSeeder) return;
  node.addCheck(SHELVED_CHECK, async () => shelvedFindings(summarizeReasons((await readiness())?.forecasts ?? [])));
  node.serve(query<readonly UnreadySnapshot[]>(summaryPaths.unready), async () =>
    ((await readiness())?.forecasts ?? [])
      .flatMap((snapshot) => {
        const state = reasonOf(snapshot);
        return state === undefined ? [] : { ...snapshot, state, createdAtMs: clock.wallMs() - snapshot.ageMs };
      })
      .sort((a, b) => a.ageMs - b.ageMs),
  );
  const { openReadinessHistory } = await import('./readiness-history.ts');
  const lifecycle = createLifecycle();
  node.onClose(() => lifecycle.close());
  const directory = config.node.dataDirectory;
  const history = await openReadinessHistory({ clock, logger, directory, readiness }, lifecycle);
  node.serve(query<ShelvedHistory>(summaryPaths.shelvedHistory), history);
}

function addCommands(cli: Cli): void {
  const command = cli.program
    .command('shelved')
    .description('List shelved snapshots that are not ready, with the reason (on a seeder)')
    .option('--all', 'Also list ready snapshots (--json always includes them)')
    .addHelpText('after', examples('quarry shelved', 'quarry shelved --all'));
  cli.run(command, async ({ send, terminal }, { all = false }: { readonly all?: boolean }) => {
    terminal.result(await send(showShelved), ({ snapshots, slowHosts }) =>
      shelvedText(snapshots, { listsAll: all, slowHosts }),
    );
  });
}
