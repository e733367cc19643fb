import { readFile } from 'node:fs/promises';
import { text as textOf } from 'node:stream/consumers';
import { counted, errorCode, formatBytes, formatDuration, formatRate } from '@quarry/runtime';
import { chosenHosts, chosenImages, namedHosts } from '../../cli/batch-options.ts';
import type { BatchFlags } from '../../cli/batch-options.ts';
import { CliError, durationOption } from '../../cli/cli-error.ts';
import type { Names, Session } from '../../cli/feature-cli.ts';
import { textTable } from '../../cli/terminal.ts';
import { cancelRehearsal, gatherFacts, startRehearsal } from './api.ts';
import type { ImageHosts } from './batch-needs.ts';
import { pairUp, parseBatch, planLinks, resolveBatch } from './batch.ts';
import { planDefaults } from './expected-time.ts';
import { makePlan } from './make-plan.ts';
import type { Plan } from './make-plan.ts';
import { rehearsalText, reportOf } from './rehearsal-report.ts';

/** The parsed options. Rates are in bytes per second. */
export interface PlanFlags extends BatchFlags {
  readonly file?: string;
  readonly cancel?: boolean;
  readonly deadline?: string;
  readonly link?: number;
  readonly originLink?: number;
  readonly zoneLink?: number;
}

/** Time that Ctrl-C gives the hosts to remove the data of a rehearsal. */
const CANCEL_MS = 15_000;

export async function runPlan(session: Session, options: PlanFlags, args: readonly string[]): Promise<void> {
  await session.print(await forecast(session, options, args), planText);
}

/** Makes the forecast, runs the rehearsal, and prints both. Rejects with CLI_INCOMPLETE unless it was complete. */
export async function rehearse(session: Session, options: PlanFlags, args: readonly string[]): Promise<void> {
  const { send, print, signal, terminal } = session;
  if (options.cancel)
    return await print(await send(cancelRehearsal), ({ wasRunning }) =>
      wasRunning ? 'The rehearsal was cancelled.' : 'No rehearsal runs.',
    );
  const deadlineMs = durationOption('--deadline', options.deadline ?? '');
  const plan = await forecast(session, options, args);
  terminal.note(`Forecast: ${expectedWords(plan)}. The hosts download now; Ctrl-C stops them.`);
  const hasZones =
    options.allZones === true ||
    options.zone !== undefined ||
    plan.hosts.some(({ zone }) => options.hosts?.includes(zone));
  const isNamed = options.file !== undefined || (namedHosts(options).length > 0 && !hasZones);
  const unshelves = plan.unshelves.map(({ image, peer, atSeconds }) => ({
    image,
    peer,
    atMs: atSeconds * 1000,
    isNamed,
  }));
  session.stopLater(CANCEL_MS);
  const result = await send(startRehearsal, { unshelves, deadlineMs }).catch(async (error: unknown) => {
    // The daemon has noticed the lost connection. This call only waits until the hosts are as they were.
    if (signal.aborted) await send(cancelRehearsal, {}, { signal: undefined }).catch(() => {});
    throw error;
  });
  await print(reportOf(result, plan), rehearsalText);
  const missed = result.downloads.filter(({ state }) => state !== 'complete').length;
  if (result.state !== 'complete')
    throw new CliError(
      'CLI_INCOMPLETE',
      `the rehearsal is ${result.state}: ${missed} of ${unshelves.length} downloads did not finish`,
    );
}

/** Gathers facts from the daemon, and makes the forecast. */
async function forecast({ send }: Session, options: PlanFlags, args: readonly string[]): Promise<Plan> {
  const { file, hosts, zone, allZones, images: named, shelved } = options;
  const hasImages = named?.length || args.length || shelved;
  const hasHosts = hosts?.length || zone?.length || allZones;
  if (file === undefined ? !hasImages || !hasHosts : hasImages || hasHosts)
    throw new CliError(
      'CLI_BAD_ARGUMENT',
      'use either --images or --shelved with --hosts, --zone or --all-zones, or use --file',
    );
  const listed = file === undefined ? undefined : parseBatch(await readBatch(file), file);
  if (listed?.length === 0) throw new CliError('CLI_BAD_ARGUMENT', `${file} has no entries`);
  const images = listed?.map(({ image }) => image) ?? (await chosenImages(send, options, args));
  const facts = await send(gatherFacts, { images: [...new Set(images)] });
  const batch = listed ?? pairUp(images, chosenHosts(options, facts.members));
  const unshelves = resolveBatch(batch, facts);
  const given = { host: options.link, origin: options.originLink, zone: options.zoneLink };
  return makePlan({ facts, unshelves }, { ...planLinks(facts, given), options: planDefaults });
}

async function readBatch(file: string): Promise<string> {
  try {
    return file === '-' ? await textOf(process.stdin) : await readFile(file, 'utf8');
  } catch (cause) {
    throw new CliError('CLI_BAD_ARGUMENT', `--file: cannot read ${file} (${errorCode(cause) ?? String(cause)})`, {
      cause,
    });
  }
}

/** Maximum number of hosts that are listed for an image. */
const MAX_LISTED_HOSTS = 5;

/** The forecast as text: the result, then tables, then the assumptions. */
export function planText(plan: Plan, names: Pick<Names, 'host'>): string {
  const { bound, unshelves, hosts } = plan;
  return [
    `${counted(unshelves.length, 'unshelve')} on ${counted(hosts.length, 'host')}: ${expectedWords(plan)}`,
    plan.neededBytes === 0
      ? 'Nothing to download: the hosts have these images.'
      : `${formatBytes(plan.neededBytes)} to download${originText(plan)}. It takes at least ${timeText(bound.seconds)}, because of ${bound.by}`,
    ...(plan.expected.isCpuLimited ? [cpuLimitText(plan)] : []),
    '',
    textTable(
      ['host', 'zone', 'unshelves', 'present', 'from hosts', 'from seeder', 'from Glance', 'done after'],
      hosts.map((host) => [
        names.host(host.peer),
        host.zone,
        String(host.unshelves),
        formatBytes(host.localBytes),
        formatBytes(host.peerBytes),
        formatBytes(host.storeBytes - host.glanceBytes),
        formatBytes(host.glanceBytes),
        timeText(host.endSeconds),
      ]),
    ),
    '',
    textTable(
      ['image', 'host', 'begins', 'size', 'missing', 'done after'],
      unshelves.map((one) => [
        one.image,
        names.host(one.peer),
        timeText(one.atSeconds),
        formatBytes(one.imageBytes),
        formatBytes(one.missingBytes),
        timeText(one.endSeconds),
      ]),
    ),
    '',
    bestText(plan.images, names),
    '',
    ...plan.warnings,
    ...plan.assumptions,
  ]
    .join('\n')
    .trimEnd();
}

function expectedWords({ expected: { seconds } }: Plan): string {
  return seconds === null
    ? 'not all can finish, because no host has all of their chunks'
    : `expected to finish after ${timeText(seconds)}`;
}

function cpuLimitText({ expected, hosts }: Plan): string {
  const slowest = Math.min(...hosts.map(({ cpuBytesPerSecond }) => cpuBytesPerSecond));
  return (
    `CPU time is the limit, not the links: they alone would allow ${timeText(expected.linksOnlySeconds)}.\n` +
    `The processors of the slowest host can unshelve ${formatRate(slowest)}.`
  );
}

function originText({ storeBytes, glanceBytes }: Plan): string {
  const parts = [
    { bytes: storeBytes - glanceBytes, from: 'the seeder' },
    { bytes: glanceBytes, from: 'Glance' },
  ];
  return parts.map(({ bytes, from }) => (bytes > 0 ? `, ${formatBytes(bytes)} of it from ${from}` : '')).join('');
}

function bestText(images: readonly ImageHosts[], names: Pick<Names, 'host'>): string {
  const rows = images.flatMap(({ image, wantedBytes, hosts }) =>
    hosts
      .filter(({ presentBytes }) => presentBytes > 0)
      .slice(0, MAX_LISTED_HOSTS)
      .map(({ peer, zone, presentBytes, missingBytes }) => [
        image,
        names.host(peer),
        zone,
        `${((100 * presentBytes) / Math.max(1, wantedBytes ?? 0)).toFixed(1)} %`,
        formatBytes(missingBytes),
      ]),
  );
  if (rows.length === 0) return 'no compute host has any of it yet';
  return textTable(['image', 'best on', 'zone', 'present', 'missing there'], rows);
}

function timeText(seconds: number | null): string {
  return seconds === null ? 'never' : formatDuration(seconds * 1000);
}
