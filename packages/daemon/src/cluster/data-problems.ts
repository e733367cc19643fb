/** Selects the peers to probe, and diagnoses this host's network problems from the results. */
import type { PeerId } from '@quarry/content';
import { shuffled } from '@quarry/runtime';
import type { Random } from '@quarry/runtime';
import type { DataProblem, Member } from '@quarry/tracker';
import type { ProbeResult } from '@quarry/transfer';

/** The results of probing one peer in both directions. */
export interface Exchange {
  readonly member: Pick<Member, 'peer' | 'role' | 'zone'>;
  /** The result for the test block that this host requested from the peer. */
  readonly received: ProbeResult;
  /** The result for the test block that the peer requested from this host, as reported by the peer. */
  readonly sent: ProbeResult;
}

/** A data transfer problem on this host, and the peers with which it was observed. */
export interface DataFinding {
  readonly problem: DataProblem;
  readonly hosts: readonly string[];
}

/** The number of additional peers that are probed to confirm a problem. */
const WITNESSES = 3;

/**
 * Returns the groups of peers to probe, in order. A node in the same zone comes first, because a network fault between
 * zones says nothing about this host. Seeders come last, because their bandwidth is shared by all hosts. A seeder and
 * the last peer that worked are always included, so that faulty or malicious peers cannot make this host appear faulty.
 */
export function probeGroups<T extends Exchange['member']>(
  members: readonly T[],
  { zone, lastGood }: { readonly zone: string; readonly lastGood: PeerId | undefined },
  random: Random,
): T[][] {
  const rank = ({ peer, role }: T): number => {
    if (role === 'seeder') return 2;
    return peer === lastGood ? 0 : 1;
  };
  const mixed = shuffled(members, random);
  const nodes = mixed.filter(({ role }) => role === 'node');
  const first = nodes.find((node) => node.zone === zone) ?? nodes[0] ?? mixed[0];
  const others = mixed.filter((member) => member !== first).sort((a, b) => rank(a) - rank(b));
  const seeders = others.splice(WITNESSES).filter(({ role }) => role === 'seeder');
  return [first ? [first] : [], others, seeders.slice(0, 1)].filter((group) => group.length > 0);
}

/**
 * Returns the most severe problem that the probes found. One successful probe rules out a problem in its direction. A
 * single failure may only mean that the peer is down or busy, so a problem is reported only if it occurred with three
 * peers, with all probed peers but one, or with a seeder.
 *
 * A failure with a seeder is not enough for `receives-nothing`. If it were, a saturated seeder link would make every
 * host fall back to Glance.
 */
export function evaluateProbes(
  exchanges: readonly Exchange[],
  findNames: () => ReadonlyMap<string, string>,
): DataFinding | undefined {
  const showing = (problem: DataProblem, side: 'received' | 'sent', result: ProbeResult, unless: ProbeResult[]) => {
    const witnesses = exchanges.filter((each) => each[side] === result).map(({ member }) => member);
    const hasSeeder = problem !== 'receives-nothing' && witnesses.some(({ role }) => role === 'seeder');
    const isProven = hasSeeder || witnesses.length >= Math.max(1, Math.min(WITNESSES, exchanges.length - 1));
    if (!isProven || exchanges.some((each) => unless.includes(each[side]))) return undefined;
    const names = findNames();
    return { problem, hosts: witnesses.map(({ peer }) => names.get(peer) || peer) };
  };
  const nodes = exchanges.filter(({ member }) => member.role === 'node');
  const hasNoNode = nodes.length >= WITNESSES && nodes.every(({ received }) => received === 'unreachable');
  return (
    showing('receives-nothing', 'received', 'stalled', ['ok', 'fallback']) ??
    showing('sends-nothing', 'sent', 'stalled', ['ok', 'fallback']) ??
    (hasNoNode ? showing('reaches-no-node', 'received', 'unreachable', []) : undefined) ??
    showing('reaches-no-port', 'received', 'fallback', ['ok']) ??
    showing('port-closed', 'sent', 'fallback', ['ok'])
  );
}

const MTU =
  'Check that the hosts and the switches between them use the same MTU ("ping -M do -s 8972 HOST" tests an MTU of 9000).';
const PORT = 'Open TCP port 4748 (network.bulkListen) between all hosts, in both directions.';

/** For each problem, the message (without its subject, the host) and the advice for the operator. */
const dataProblemTexts: Readonly<Record<DataProblem, readonly [message: string, advice: string]>> = {
  'receives-nothing': [
    'receives no data from other hosts: small packets arrive, but large packets are dropped',
    `${MTU} Until this is fixed, Nova downloads new images from Glance.`,
  ],
  'sends-nothing': ['cannot send data to other hosts: small packets arrive, but large packets are dropped', MTU],
  'reaches-no-node': [
    'receives no data from other nodes because it cannot connect to them',
    'Open TCP ports 4747 and 4748 in the firewalls between all hosts, in both directions.',
  ],
  'reaches-no-port': [
    'cannot connect to the data port of other hosts, so transfers fall back to the slower control port',
    PORT,
  ],
  'port-closed': [
    'has a data port that other hosts cannot connect to, so transfers fall back to the slower control port',
    PORT,
  ],
};

export function explainDataFinding({ problem, hosts }: DataFinding): { message: string; advice: string } {
  const [message, advice] = dataProblemTexts[problem];
  const caveat = hosts.length === 1 ? ` The problem could also be on ${hosts[0]}.` : '';
  return { message: `this host ${message} (tested with ${hosts.join(', ')})`, advice: `${advice}${caveat}` };
}
