/** The options that select images and hosts for `quarry prefetch`. */
import { InvalidArgumentError } from 'commander';
import type { Command } from 'commander';
import { listShelvedIds } from '../control/control-api.ts';
import type { SendCall } from '../control/control-client.ts';
import { CliError } from './cli-error.ts';

export interface BatchFlags {
  readonly images?: readonly string[];
  readonly shelved?: boolean;
  readonly hosts?: readonly string[];
  readonly zone?: readonly string[];
  readonly allZones?: boolean;
}

interface Host {
  readonly peer: string;
  readonly zone: string;
  readonly role: string;
  readonly isOffline?: boolean;
}

export function addBatchOptions(command: Command): Command {
  return command
    .argument('[image...]', 'Image names, IDs or ID prefixes')
    .option('--images <names>', 'Comma-separated image names, IDs or ID prefixes', list)
    .option('--shelved', 'Select all shelved snapshots, except old ones that no host holds')
    .option('--hosts <names|number>', 'Comma-separated host names, or the number of hosts to select', list)
    .option('--zone <name>', 'Select the hosts in this zone (repeatable)', list)
    .option('--all-zones', 'Select all hosts');
}

/** Returns the images selected by the flags and by `args`, the command's positional arguments. */
export async function chosenImages(send: SendCall, flags: BatchFlags, args: readonly string[]): Promise<string[]> {
  return [...args, ...(flags.images ?? []), ...(flags.shelved ? await send(listShelvedIds) : [])];
}

/**
 * Returns explicitly named hosts as they were typed, and all other selected hosts by peer ID. If `--hosts` is a number,
 * connected hosts are picked round-robin across zones, and the choice is deterministic.
 * @throws CliError CLI_BAD_ARGUMENT if a zone has no hosts, or too few hosts are available
 */
export function chosenHosts(
  { hosts = [], zone: zones = [], allZones }: BatchFlags,
  members: readonly Host[],
): string[] {
  const count = hostCountOf(hosts);
  const nodes = members.filter(({ role }) => role === 'node').toSorted((a, b) => (a.peer < b.peer ? -1 : 1));
  const refuse = (why: string): never => {
    throw new CliError('CLI_BAD_ARGUMENT', why);
  };
  const unknown = zones.filter((name) => !nodes.some(({ zone }) => zone === name));
  if (unknown.length > 0) refuse(`no hosts found in zone ${unknown.join(', ')}`);
  if (allZones && nodes.length === 0) refuse('no hosts are connected');
  const isAll = allZones || (count !== undefined && zones.length === 0);
  const ofZones = nodes.filter(({ zone }) => isAll || zones.includes(zone));
  if (count === undefined) return [...hosts, ...ofZones.map(({ peer }) => peer)];
  const connected = ofZones.filter(({ isOffline }) => !isOffline);
  if (count < 1 || count > connected.length) refuse(`--hosts is ${count}, but ${connected.length} hosts are available`);
  return [...Map.groupBy(connected, ({ zone }) => zone).values()]
    .flatMap((ofZone) => ofZone.map(({ peer }, turn) => ({ peer, turn })))
    .sort((a, b) => a.turn - b.turn)
    .slice(0, count)
    .map(({ peer }) => peer);
}

/**
 * Returns the hosts that the operator named explicitly, as they were typed. Only these hosts can receive private images
 * that belong to another host group.
 */
export function namedHosts({ hosts = [] }: BatchFlags): readonly string[] {
  return hostCountOf(hosts) === undefined ? hosts : [];
}

/** Returns the host count given with `--hosts`, or undefined if the option lists host names. */
export function hostCountOf(hosts: readonly string[]): number | undefined {
  return /^\d{1,5}$/.test(hosts.join()) ? Number(hosts[0]) : undefined;
}

function list(value: string, earlier: readonly string[] = []): readonly string[] {
  const names = value.split(',').flatMap((one) => one.trim() || []);
  // Reject an empty list, because a prefetch would interpret it as "all hosts".
  if (names.length === 0) throw new InvalidArgumentError('It must not be empty.');
  return [...earlier, ...names];
}
