import { shuffled } from '@quarry/runtime';
import type { Scenario } from '../format/scenario.ts';
import type { StormUnshelve } from '../storm.ts';
import type { ExpandedImages } from './expand-images.ts';
import { impossible, scenarioRandom } from './scales.ts';

/**
 * Chooses the replica hosts of each image in state "shelved". `waves` has the requests of each [[unshelves]] table.
 *
 * The unshelves already have their hosts, so the shelving host is derived from them. For the `onReplicaHost` share of
 * the requests, it is the host that unshelves the image. Otherwise, it is another host with the fewest shelves so far.
 * Further replicas are placed at random, but if possible not on a host that unshelves the image, so that the share of
 * unshelves on a replica host is exactly as specified.
 * @throws ScenarioError SCENARIO_IMPOSSIBLE
 */
export function placeReplicas(
  scenario: Scenario,
  of: ExpandedImages,
  waves: readonly (readonly StormUnshelve[])[],
  { hostCount, seed }: { readonly hostCount: number; readonly seed: number },
): ExpandedImages {
  const random = scenarioRandom(seed, 'shelved');
  const shelved = new Set(
    scenario.images.flatMap(({ name, state }) => (state === 'shelved' ? (of.sets.get(name) ?? []) : [])),
  );
  const weighed = waves.flatMap((requests, i) => {
    const count = Math.round(requests.length * (scenario.unshelves[i]?.onReplicaHost ?? 0));
    return shuffled(requests, scenarioRandom(seed, `weigher ${i}`)).slice(0, count);
  });
  const returnsTo = new Map(weighed.map(({ image, host }) => [image, host]));
  const unshelvesOf = Map.groupBy(waves.flat(), ({ image }) => image);
  const shelveCounts = Array.from({ length: hostCount }, () => 0);
  const hosts = [...shelveCounts.keys()];
  const shelvesOn = (host: number): number => shelveCounts[host] ?? 0;
  for (const host of returnsTo.values()) shelveCounts[host] = shelvesOn(host) + 1;

  const chooseOtherHost = (image: number, unshelvingHosts: ReadonlySet<number>): number => {
    const others = hosts.filter((host) => !unshelvingHosts.has(host));
    const [chosen] = shuffled(others, random).toSorted((a, b) => shelvesOn(a) - shelvesOn(b));
    if (chosen === undefined) {
      const problem = `every host unshelves "${of.images[image]?.name}", so no other host can have shelved it`;
      throw impossible(scenario, `${problem}. Add hosts, or set onReplicaHost = "100%"`);
    }
    shelveCounts[chosen] = shelvesOn(chosen) + 1;
    return chosen;
  };
  const images = of.images.map((image, index) => {
    if (!shelved.has(index)) return image;
    const unshelvingHosts = new Set(unshelvesOf.get(index)?.map(({ host }) => host));
    const shelvingHost = returnsTo.get(index) ?? chooseOtherHost(index, unshelvingHosts);
    const others = shuffled(hosts, random)
      .filter((host) => host !== shelvingHost)
      .toSorted((a, b) => Number(unshelvingHosts.has(a)) - Number(unshelvingHosts.has(b)));
    return { ...image, replicaHosts: [shelvingHost, ...others.slice(0, scenario.hosts.replicas - 1)] };
  });
  return { ...of, images };
}
