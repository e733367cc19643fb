/**
 * `quarry audit`: shows who changed what on this daemon and, on a seeder, which hosts received which private images.
 */
import {
  auditCaller,
  auditDetails,
  auditFailure,
  auditTime,
  isAuditEvent,
  withoutAnsweredRequests,
} from '@quarry/summaries';
import type { AuditEntry, AuditStyle } from '@quarry/summaries';
import { formatBytes, formatDuration, parseDuration, printable } from '@quarry/runtime';
import { badOption, CliError, countOption } from '../../cli/cli-error.ts';
import { examples } from '../../cli/command-help.ts';
import type { Cli } from '../../cli/feature-cli.ts';
import { searchAudit } from '../../control/control-api.ts';
import { MAX_AUDIT_ENTRIES, parseAuditQuery } from '../../control/read-audit.ts';
import type { Feature, Node } from '../../node/node.ts';
import { searchSeeders } from '../../operator/search-seeders.ts';

interface AuditFlags {
  readonly since?: string;
  readonly limit: string;
  readonly image?: string;
  readonly host?: string;
}

export const audit: Feature = { name: 'audit', addCommands, open };

async function open(node: Node): Promise<void> {
  const { base, disk, operator, cluster } = node;
  const deps = { logger: base.logger, self: disk.self, operator, hostList: cluster.hostList, swarm: cluster.swarm };
  node.serve(searchAudit, ({ args, signal }) => searchSeeders(deps, parseAuditQuery(args), { signal }));
  if (disk.self.role === 'seeder')
    cluster.memberReports.provide('audit', (query) => operator.audit.read(parseAuditQuery(query)));
}

function addCommands(cli: Cli): void {
  const command = cli.program
    .command('audit')
    .description('Show who changed what, and which hosts received private images')
    .option('--image <name|id>', "On a seeder: show only the hosts that received this image's key")
    .option('--host <name|id>', "On a seeder: show only this host's joins, approvals, removals and keys")
    .option(
      '--since <time>',
      'A duration ("2h", "7d") or a date ("2026-11-23T06:00Z"). Default: 24h, or the entire log with --image or --host',
    )
    .option('--limit <number>', 'Maximum number of entries; the most recent ones are shown', '1000')
    .addHelpText('after', examples('quarry audit --since 7d', 'quarry audit --image web-1-shelved'));
  cli.run(command, async ({ send, print, clock }, { since, image, host, ...flags }: AuditFlags) => {
    const limit = countOption('--limit', flags.limit, MAX_AUDIT_ENTRIES);
    const isHistory = image !== undefined || host !== undefined;
    const sinceMs = isHistory && since === undefined ? 0 : timeOf(since ?? '24h', clock.wallMs());
    const { entries, missingSeeders, removedSeeders, isTruncated } = await send(searchAudit, {
      sinceMs,
      limit,
      image,
      host,
    });
    const gap = `keys issued by these seeders are not listed, because they did not respond: ${missingSeeders.join(', ')}`;
    await print(entries, (shown, names) => {
      const style = { ...names, bytes: formatBytes, duration: formatDuration };
      const lines = withoutAnsweredRequests(shown).map((entry) => printable(line(entry, style)));
      if (lines.length === 0) lines.push(isHistory ? 'No matching entries in the audit log.' : 'No changes.');
      if (isTruncated)
        lines.unshift('Older entries may have been omitted. Use --limit, --image or --host to see them.');
      if (missingSeeders.length > 0 && !isHistory) lines.push(`Note: ${printable(gap)}`);
      if (removedSeeders.length > 0 && isHistory)
        lines.push(
          `Note: earlier keys may be recorded in the logs of removed seeders: ${printable(removedSeeders.join(', '))}`,
        );
      return lines.join('\n');
    });
    if (missingSeeders.length > 0 && isHistory) throw new CliError('CLI_INCOMPLETE', gap);
  });
}

function timeOf(text: string, nowMs: number): number {
  const back = parseDuration(text);
  // `Date.parse` also accepts a number whose unit was omitted, and would read "7" as July 2001.
  const dateMs = /^\d{4}-\d\d-\d\d/.test(text) ? Date.parse(text) : Number.NaN;
  const time = back === undefined ? dateMs : nowMs - back;
  if (!Number.isNaN(time)) return Math.floor(time);
  throw badOption('--since', text, 'a duration such as 7d, or a date such as 2026-11-23');
}

function line(entry: AuditEntry, style: AuditStyle): string {
  const { at, phase, action, who, error } = entry;
  const details = auditDetails(entry, style);
  if (isAuditEvent(entry)) return `${auditTime(entry)} ${action.padEnd(7)} ${details}`;
  const failure = error ? ` (${error.code}: ${auditFailure(entry, style)})` : '';
  return `${at} ${phase.padEnd(7)} ${action} by ${auditCaller(who, style)}${details && ` - ${details}`}${failure}`;
}
