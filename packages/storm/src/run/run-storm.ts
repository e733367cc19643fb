import { bindingPart, boundOf } from '@quarry/scenario';
import type { Storm } from '@quarry/scenario';
import { simulate } from '@quarry/simulator';
import type { Contestant } from '../contestant.ts';
import { FRAME_BYTES, FRAME_PAYLOAD_BYTES } from '../network/network-plan.ts';
import type { Site } from '../site.ts';
import { findCommand } from '../toolkit/processes.ts';
import { runContestant } from './run-contestant.ts';
import type { StormResult } from './storm-result.ts';

/** Plays a storm with one contestant after the other, on one network and with the same images. @throws StormError */
export async function runStorm(
  site: Site,
  { contestants, logs }: { readonly contestants: readonly Contestant[]; readonly logs: string | undefined },
): Promise<StormResult> {
  const { storm, signal, note } = site;
  const bound = boundOf(storm);
  note('simulating the same storm');
  const { report } = await simulate(onPayloadLinks(storm), { signal });
  const results: StormResult['contestants'][number][] = [];
  for (const contestant of contestants) {
    const { name } = contestant;
    const missing = contestant.needs.find((command) => findCommand(command) === undefined);
    const whyNot = missing && `${missing} is not installed; benchmarks/install-peers.sh installs it`;
    if (whyNot === undefined) note(`${name}: preparing`);
    results.push(whyNot === undefined ? await runContestant(contestant, site, { bound, logs }) : { name, whyNot });
  }
  const sizes = site.images.files.map(({ sizeBytes }) => sizeBytes);
  return {
    scenario: storm.name,
    about: storm.about,
    seed: storm.seed,
    hosts: storm.hosts.length,
    linkBytesPerSecond: Math.max(...storm.hosts.map(({ downBytesPerSecond }) => downBytesPerSecond)),
    originBytesPerSecond: storm.origin.bytesPerSecond,
    imageBytes: { count: sizes.length, smallest: Math.min(...sizes), largest: Math.max(...sizes) },
    boundSeconds: bound.boundMs / 1000,
    boundBy: bindingPart(bound),
    simulated: {
      makespanSeconds: report.makespanSeconds,
      p50Seconds: report.p50Seconds,
      p99Seconds: report.p99Seconds,
      originBytes: report.originBytes,
    },
    contestants: results,
  };
}

/**
 * Reduces all links by the part that headers take. The harness counts headers in its rates, but the simulator does not,
 * and would be 4 % too fast.
 */
export function onPayloadLinks(storm: Storm): Storm {
  const payload = (bytesPerSecond: number): number => (bytesPerSecond * FRAME_PAYLOAD_BYTES) / FRAME_BYTES;
  const both = <T extends { readonly upBytesPerSecond: number; readonly downBytesPerSecond: number }>(links: T): T => ({
    ...links,
    upBytesPerSecond: payload(links.upBytesPerSecond),
    downBytesPerSecond: payload(links.downBytesPerSecond),
  });
  return {
    ...storm,
    hosts: storm.hosts.map(both),
    zones: storm.zones.map(both),
    origin: { ...storm.origin, bytesPerSecond: payload(storm.origin.bytesPerSecond) },
  };
}
