/** `quarry plan`: forecasts how long a batch of unshelves will take. Documentation: docs/planning.md. */
import type { PackStore } from '@quarry/content';
import { parseRate } from '@quarry/runtime';
import { InvalidArgumentError } from 'commander';
import { examples } from '../../cli/command-help.ts';
import type { Cli } from '../../cli/feature-cli.ts';
import { limitsOf } from '../../common/call-types.ts';
import { textsOf } from '../../control/control-call.ts';
import type { Feature, Node } from '../../node/node.ts';
import { gatherFacts } from './api.ts';
import type { MemberLink } from './api.ts';
import type { PlanningDeps } from './collect-facts.ts';

export const plan: Feature = {
  name: 'plan',
  addCommands,
  async open({ self, swarm, network, memberViews, trustsKey, store, ...node }) {
    const limits = () => limitsOf(swarm.rates());
    const ownLink = async (): Promise<MemberLink> => {
      const { uploadBytesPerSecond, downloadBytesPerSecond } = limits();
      return { linkBytesPerSecond: node.linkBytesPerSecond ?? null, uploadBytesPerSecond, downloadBytesPerSecond };
    };
    memberViews.provide('link', ownLink);
    const deps: PlanningDeps = {
      ...node,
      self: { ...self, addresses: network.addresses() },
      store,
      swarm,
      members: () => swarm.members(),
      holdings: (packs, waiting) => swarm.holdings(packs, waiting),
      askLink: (peer, waiting) => swarm.askView(peer, 'link', {}, waiting),
      trusts: ({ publisher }) => trustsKey(publisher),
      ownLink,
      limits,
      findId: (image, waiting) => node.names.find(image, waiting),
      wireRatio: () => wireRatioOf(swarm, store),
    };

    node.serve(gatherFacts, async ({ args, signal }) => {
      const { collectFacts } = await import('./collect-facts.ts');
      return await collectFacts(deps, textsOf(args, 'images'), { signal });
    });
  },
};

/**
 * Bytes on the link per byte of image, 0 to 1: measured while sending, or else estimated from the compression on this
 * disk.
 */
function wireRatioOf(swarm: Node['swarm'], store: PackStore): number {
  const { sentByEncoding, sentPlainBytes } = swarm.figures().transfer;
  if (sentPlainBytes >= ENOUGH_BYTES) return Math.min(1, (sentByEncoding.plain + sentByEncoding.zstd) / sentPlainBytes);
  const { presentBytes, storedBytes } = store.usage();
  return presentBytes > 0 && storedBytes > 0 ? Math.min(1, storedBytes / presentBytes) : 1;
}

/** Minimum number of sent bytes for a meaningful average. */
const ENOUGH_BYTES = 64 * 2 ** 20;

/** The parsed options. Rates are in bytes per second. */
export interface PlanFlags {
  readonly images?: readonly string[];
  readonly hosts?: readonly string[];
  readonly file?: string;
  readonly zone?: readonly string[];
  readonly allZones?: boolean;
  readonly link?: number;
  readonly originLink?: number;
  readonly zoneLink?: number;
}

const about = `

Images and hosts are paired in order; the shorter list starts again at its end.
Run it on a seeder, which knows all images.`;

function addCommands(cli: Cli): void {
  const command = cli.program
    .command('plan')
    .description('Forecast how long a batch of unshelves will take')
    .option('--images <names>', 'Images to unshelve, separated by commas', list)
    .option('--hosts <names>', 'Hosts to unshelve them on, separated by commas', list)
    .option('--zone <name>', 'Use all hosts of this zone. Repeat it for more', list)
    .option('--all-zones', 'Use all hosts')
    .option('--file <file>', 'Read a list with a line "IMAGE HOST" for each unshelve; - for standard input')
    .option('--link <rate>', 'Speed of the link of each host, such as 25Gbit/s', rate)
    .option('--origin-link <rate>', 'Speed of the link of the image store', rate)
    .option('--zone-link <rate>', 'Speed of the link between each zone and the others', rate)
    .addHelpText(
      'after',
      examples('quarry plan --images debian-12 --all-zones', 'quarry plan --file monday.txt') + about,
    );
  cli.run(command, async (session, flags: PlanFlags) => {
    const { runPlan } = await import('./run-plan.ts'); // imports the simulator
    await runPlan(session, flags);
  });
}

function list(value: string, earlier: readonly string[] = []): readonly string[] {
  return [
    ...earlier,
    ...value
      .split(',')
      .map((one) => one.trim())
      .filter((one) => one !== ''),
  ];
}

function rate(value: string): number {
  const bytesPerSecond = parseRate(value);
  if (bytesPerSecond === undefined) throw new InvalidArgumentError('It must be a rate such as 25Gbit/s.');
  return bytesPerSecond;
}
