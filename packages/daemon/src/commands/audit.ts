/** `quarry audit`: who changed what on this daemon. */
import type { AuditEntry } from '@quarry/summaries';
import { parseDuration } from '@quarry/runtime';
import { badOption, countOption } from '../cli/cli-error.ts';
import { examples } from '../cli/command-help.ts';
import type { Cli, Names } from '../cli/feature-cli.ts';
import { listChanges } from '../control/control-api.ts';

/** Adds `audit`, which lists changes by operators. */
export function addAudit(cli: Cli): void {
  const command = cli.program
    .command('audit')
    .description('List who changed what on this daemon')
    .option('--since <time>', 'How far back ("2h", "7d"), or a date ("2026-11-23T06:00Z")', '24h')
    .option('--limit <number>', 'Maximum number of entries, latest first', '1000')
    .addHelpText('after', examples('quarry audit', 'quarry audit --since 7d --json'));
  cli.run(command, async ({ send, print, clock }, { since, limit }: { since: string; limit: string }) => {
    const count = countOption('--limit', limit, 10_000);
    const entries = await send(listChanges, { sinceMs: timeOf(since, clock.wallMs()), limit: count });
    await print(entries, entriesText);
  });
}

function timeOf(text: string, nowMs: number): number {
  const back = parseDuration(text);
  const time = back === undefined ? Date.parse(text) : nowMs - back;
  if (!Number.isNaN(time)) return Math.floor(time);
  throw badOption('--since', text, 'a duration or a date');
}

function entriesText(entries: readonly AuditEntry[], names: Names): string {
  return entries.length === 0 ? 'No changes.' : entries.map((entry) => line(entry, names)).join('\n');
}

function line({ at, phase, action, who, what, before, after, error }: AuditEntry, names: Names): string {
  const words = [at, phase.padEnd(6), action, whoText(who, names), JSON.stringify(what)];
  if (before !== undefined) words.push(JSON.stringify(before));
  if (after !== undefined) words.push('→', JSON.stringify(after));
  if (error) words.push(`${error.code}: ${error.message}`);
  return words.join(' ');
}

function whoText(who: AuditEntry['who'], names: Names): string {
  switch (who.via) {
    case 'socket':
      return `by ${who.claimedUser || `user ${who.ownerUid}`} on this host`;
    case 'console':
      return `by ${who.name} in the console`;
    case 'swarm':
      return `by host ${names.host(who.peer)}`;
  }
}
