import { lookup } from 'node:dns/promises';
import { readFile } from 'node:fs/promises';
import { text as textOf } from 'node:stream/consumers';
import { counted, errorCode, formatBytes, formatDuration } from '@quarry/runtime';
import { CliError } from '../../cli/cli-error.ts';
import type { Names, Session } from '../../cli/feature-cli.ts';
import { textTable } from '../../cli/terminal.ts';
import { gatherFacts } from './api.ts';
import type { PlanFacts } from './api.ts';
import type { ImageHosts } from './batch-needs.ts';
import { pairUp, parseBatch, planLinks, resolveBatch } from './batch.ts';
import type { NamedHost, NamedUnshelve } from './batch.ts';
import type { PlanFlags } from './index.ts';
import { makePlan, planDefaults } from './make-plan.ts';
import type { Plan } from './make-plan.ts';

/** Gathers facts from the daemon, makes and prints the forecast. */
export async function runPlan(session: Session, options: PlanFlags): Promise<void> {
  const { send, print, clock, signal } = session;
  const ask = await askOf(options);
  const facts = await send(gatherFacts, { images: ask.images });
  const batch = ask.batch(facts);
  const unshelves = resolveBatch(batch, await lookUp(batch.map(({ host }) => host)), facts);
  const given = { host: options.link, origin: options.originLink, zone: options.zoneLink };
  const plan = await makePlan(
    { facts, unshelves },
    { ...planLinks(facts, given), options: planDefaults, clock, signal },
  );
  await print(plan, planText);
}

interface Ask {
  readonly images: readonly string[];
  /** Hosts can be all nodes of a zone, which only the daemon knows. */
  readonly batch: (facts: PlanFacts) => readonly NamedUnshelve[];
}

async function askOf(options: PlanFlags): Promise<Ask> {
  const { images = [], hosts = [], zone: zones = [], allZones = false, file } = options;
  if (file !== undefined) {
    if (images.length + hosts.length + zones.length > 0 || allZones)
      throw new CliError('CLI_BAD_ARGUMENT', 'use either --file, or --images with --hosts, --zone or --all-zones');
    const batch = parseBatch(file === '-' ? await textOf(process.stdin) : await readBatch(file), file);
    if (batch.length === 0) throw new CliError('CLI_BAD_ARGUMENT', `${file} has no entries`);
    return { images: [...new Set(batch.map(({ image }) => image))], batch: () => batch };
  }
  if (images.length === 0 || (hosts.length === 0 && zones.length === 0 && !allZones))
    throw new CliError('CLI_BAD_ARGUMENT', 'use --images with --hosts, --zone or --all-zones, or use --file');
  return {
    images: [...new Set(images)],
    batch(facts) {
      const nodes = facts.members.filter(({ role }) => role === 'node');
      const unknown = zones.filter((name) => !nodes.some(({ zone }) => zone === name));
      if (unknown.length > 0 || (allZones && nodes.length === 0))
        throw new CliError(
          'CLI_BAD_ARGUMENT',
          unknown.length > 0 ? `no host is in zone ${unknown.join(', ')}` : 'no host is connected',
        );
      const ofZones = nodes.filter(({ zone }) => allZones || zones.includes(zone)).map(({ peer }) => peer);
      return pairUp(images, [...hosts, ...ofZones]);
    },
  };
}

async function readBatch(file: string): Promise<string> {
  try {
    return await readFile(file, 'utf8');
  } catch (cause) {
    throw new CliError('CLI_BAD_ARGUMENT', `--file: cannot read ${file} (${errorCode(cause) ?? String(cause)})`, {
      cause,
    });
  }
}

/** Asks the local name service, because nodes announce addresses. */
async function lookUp(names: readonly string[]): Promise<ReadonlyMap<string, NamedHost>> {
  const found = await Promise.all(
    [...new Set(names)].map(async (name): Promise<NamedHost> => {
      // A peer id or an unknown name has no address here. Nodes may still announce the name.
      const addresses = await lookup(name, { all: true }).catch(() => []);
      return { name, addresses: addresses.map(({ address }) => address) };
    }),
  );
  return new Map(found.map((host) => [host.name, host]));
}

/** Maximum number of hosts that are listed for an image. */
const SHOWN_HOSTS = 5;

/** The forecast as text: the result, then tables, then the assumptions. */
export function planText(plan: Plan, names: Pick<Names, 'host'>): string {
  const { expected, bound, unshelves, hosts } = plan;
  return [
    `${counted(unshelves.length, 'unshelve')} on ${counted(hosts.length, 'host')}: ${expectedWords(plan)}`,
    plan.neededBytes === 0
      ? 'Nothing to download: the hosts have these images.'
      : `${formatBytes(plan.neededBytes)} to download${storeText(plan)}. It takes at least ${timeText(bound.seconds)}, because of ${bound.by}`,
    howText(expected.how),
    '',
    textTable(
      ['host', 'zone', 'unshelves', 'held', 'from hosts', 'from seeder', 'from Glance', 'done after'],
      hosts.map((host) => [
        names.host(host.peer),
        host.zone,
        String(host.unshelves),
        formatBytes(host.localBytes),
        formatBytes(host.peerBytes),
        formatBytes(host.unheldBytes - host.glanceBytes),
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

function storeText({ storeBytes, glanceBytes }: Plan): string {
  const parts = [
    { bytes: storeBytes - glanceBytes, from: 'the seeder' },
    { bytes: glanceBytes, from: 'Glance' },
  ];
  return parts.map(({ bytes, from }) => (bytes > 0 ? `, ${formatBytes(bytes)} of it from ${from}` : '')).join('');
}

function howText(how: Plan['expected']['how']): string {
  if (how.kind === 'formula') return 'the time is estimated, because there is too much to simulate';
  return how.parts === 1
    ? 'the time comes from a simulation of all chunks'
    : `the time comes from a simulation of every ${how.parts}th chunk`;
}

function bestText(images: readonly ImageHosts[], names: Pick<Names, 'host'>): string {
  const rows = images.flatMap(({ image, wantedBytes, hosts }) =>
    hosts
      .filter(({ heldBytes }) => heldBytes > 0)
      .slice(0, SHOWN_HOSTS)
      .map(({ peer, zone, heldBytes, missingBytes }) => [
        image,
        names.host(peer),
        zone,
        `${((100 * heldBytes) / Math.max(1, wantedBytes ?? 0)).toFixed(1)} %`,
        formatBytes(missingBytes),
      ]),
  );
  if (rows.length === 0) return 'no compute host has any of it yet';
  return textTable(['image', 'best on', 'zone', 'held', 'missing there'], rows);
}

function timeText(seconds: number | null): string {
  return seconds === null ? 'never' : formatDuration(seconds * 1000);
}
