/** `quarry hosts`: lists the cluster's host certificates, and approves and removes hosts. See docs/hosts.md. */
import { messageOf, printableData } from '@quarry/runtime';
import { orderLines, type HostResult } from '@quarry/summaries/orders';
import { CliError } from '../../cli/cli-error.ts';
import { examples } from '../../cli/command-help.ts';
import { addConfirmFlags, promptToContinue, isInteractive } from '../../cli/confirm.ts';
import type { ConfirmFlags } from '../../cli/confirm.ts';
import type { Cli, Session } from '../../cli/feature-cli.ts';
import { failIfIncomplete } from '../../cli/orders.ts';
import type { ControlCall } from '../../control/control-call.ts';
import { ControlError } from '../../control/control-error.ts';
import type { Feature, Node } from '../../node/node.ts';
import * as api from './api.ts';
import { approvalText, hostsText, plannedRemovalText, removalText, resultOfRemoval } from './hosts-text.ts';

export const hosts: Feature = { name: 'hosts', addCommands, open };

async function open(node: Node): Promise<void> {
  const { base, disk, operator, cluster, images, lazyFiles } = node;
  const { openLeaving } = await import('./leaving.ts');
  const leaving = await openLeaving({
    clock: base.clock,
    self: disk.self,
    cache: disk.cache,
    catalog: disk.catalog,
    operator,
    hostNames: cluster.hostNames,
    images: images.imageLifecycle,
    pins: images.pins,
    lazyFiles,
  });
  node.onClose(() => leaving.close());
  node.addCheck('removed', async () => leaving.findings());
  node.serve(api.leaveCluster, ({ signal }) => leaving.leave({ signal }));
  if (disk.self.role === 'seeder') {
    const { connectHosts } = await import('./connect-hosts.ts');
    return await connectHosts(node);
  }
  const calls: ControlCall<unknown, never>[] = [
    api.listHosts,
    api.previewApproval,
    api.approveHosts,
    api.previewRemoval,
    api.removeHost,
  ];
  for (const call of calls)
    node.serve(call, () => {
      throw new ControlError('CONTROL_BAD_REQUEST', 'this host is not a seeder: run this command on a seeder');
    });
}

function addCommands(cli: Cli): void {
  const list = cli.program
    .command('hosts')
    .description('List, approve and remove hosts (on a seeder)')
    .enablePositionalOptions()
    .hook('preSubcommand', (parent, child) => {
      // Forward the parent's options. Otherwise "quarry hosts --data DIR approve" would contact the wrong daemon.
      for (const [name, value] of Object.entries(parent.opts())) child.setOptionValue(name, value);
    })
    .addHelpText('after', examples('quarry hosts', 'quarry hosts approve --all'));
  cli.run(list, async ({ send, terminal }) => terminal.result(await send(api.listHosts), hostsText));
  const approval = list
    .command('approve')
    .argument('[host...]', 'Host names or peer IDs')
    .description('Allow hosts to store the disks of shelved instances in their group')
    .option('--all', 'Approve all hosts that are awaiting approval')
    .option(
      '--group <name>',
      'Host group to assign. By default, a known host name keeps its group and a new one joins "default"',
    )
    .addHelpText(
      'after',
      examples('quarry hosts approve --all', 'quarry hosts approve compute-7 compute-8 --group bank'),
    );
  cli.run(addConfirmFlags(approval), approve);
  const removal = list
    .command('remove')
    .argument('<host...>', 'Host names or peer IDs')
    .description('Delete the private images on the given hosts and revoke their certificates')
    .addHelpText('after', examples('quarry hosts remove compute-7', 'quarry hosts remove compute-7 --dry-run'));
  cli.run(addConfirmFlags(removal), remove);
}

async function approve(
  session: Session,
  { all: isAll = false, group, dryRun, yes }: ConfirmFlags & { readonly all?: boolean; readonly group?: string },
  names: readonly string[],
): Promise<void> {
  const { send, terminal } = session;
  const hasNames = names.length > 0;
  if (isAll === hasNames)
    throw new CliError('CLI_BAD_ARGUMENT', 'specify either host names or --all. Run "quarry hosts" to list the hosts');
  const request = { hosts: names, isAll, group };
  const preview = yes && !dryRun ? undefined : await send(api.previewApproval, request);
  if (preview) {
    const text = approvalText(printableData(preview), { isDone: false });
    if (dryRun || preview.approvals.length === 0) return terminal.result(preview, () => text);
    // An approval grants access to tenants' disks, so even a script must confirm explicitly.
    if (terminal.isJson) throw new CliError('CLI_BAD_ARGUMENT', '--json requires --yes or --dry-run');
    if (!(await promptToContinue(session, text))) return;
  }
  const plan = await send(api.approveHosts, { ...request, digest: preview?.digest });
  terminal.result(plan, (shown) => (preview ? 'Approved.' : approvalText(shown, { isDone: true })));
}

async function remove(session: Session, flags: ConfirmFlags, names: readonly string[]): Promise<void> {
  const { send, terminal } = session;
  const planned = await send(api.previewRemoval, { hosts: names });
  const text = printableData(planned).map(plannedRemovalText).join('\n');
  if (flags.dryRun) return terminal.result(planned, () => text);
  if (isInteractive(session, flags) && !(await promptToContinue(session, text))) return;
  const removals: api.Removal[] = [];
  const results: HostResult[] = [];
  for (const { peer, name } of new Map(planned.map(({ host }) => [host.peer, host])).values()) {
    try {
      const removal = await send(api.removeHost, { host: peer });
      removals.push(removal);
      results.push(resultOfRemoval(removal));
    } catch (error) {
      results.push({ peer, host: name, state: 'failed', detail: messageOf(error) });
    }
  }
  const summary = orderLines(printableData(results)).join('\n');
  terminal.result(removals, (shown) => [...shown.map(removalText), summary].join('\n\n'));
  session.signal.throwIfAborted();
  failIfIncomplete({ hosts: results });
}
