import { lookup } from 'node:dns/promises';
import { readFile } from 'node:fs/promises';
import { text as textOf } from 'node:stream/consumers';
import { errorCode } from '@quarry/runtime';
import { CliError } from '../../cli/cli-error.ts';
import type { Session } from '../../cli/feature-cli.ts';
import { gatherFacts } from './api.ts';
import type { PlanFacts } from './api.ts';
import { pairUp, parseBatch, resolveBatch } from './batch.ts';
import type { NamedHost, NamedUnshelve } from './batch.ts';
import type { PlanFlags } from './cli.ts';
import { makePlan, planDefaults } from './make-plan.ts';
import { planLinks } from './plan-links.ts';
import { planText } from './plan-text.ts';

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
