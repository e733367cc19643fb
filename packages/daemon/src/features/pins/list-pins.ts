import { asImage } from '@quarry/content';
import type { PeerId } from '@quarry/content';
import type { RequestPins } from '@quarry/pins';
import type { Abortable, Clock } from '@quarry/runtime';
import type { QuarrySwarm } from '../../cluster/quarry-swarm.ts';
import { requestFromEach } from '../../common/timeouts.ts';
import type { ImageLabels } from '../../images/image-names.ts';
import type { ListedPin, PinsReport } from './api.ts';

interface ListDeps {
  readonly self: { readonly peer: PeerId; readonly role: string };
  readonly swarm: Pick<QuarrySwarm, 'members'>;
  readonly requestPins: RequestPins;
  readonly labels: Pick<ImageLabels, 'of'>;
  readonly clock: Clock;
}

/** Implements `showPins`. Rejects only with the signal's reason. */
export async function listPins(
  { self, swarm, requestPins, labels, clock }: ListDeps,
  { signal }: Abortable,
): Promise<PinsReport> {
  const others = swarm.members().filter(({ role }) => self.role === 'seeder' || role === 'seeder');
  const pins: ListedPin[] = [];
  const unreachable: string[] = [];
  const listHost = async (host: PeerId, options: Abortable): Promise<void> => {
    const answer = await requestPins(host, { isListing: true }, options);
    for (const { owner, requester, state, isPartial, reason, wantedBytes, presentBytes, ...status } of answer.pins) {
      const { ref: image } = asImage({ ref: status.image });
      const untilMs = status.lifeMs === Infinity ? null : Math.round(clock.wallMs() + status.lifeMs);
      const { name } = labels.of(image);
      pins.push({ host, image, name, owner, requester, state, isPartial, reason, wantedBytes, presentBytes, untilMs });
    }
  };
  const hosts = [self, ...others].map(({ peer }) => peer);
  await requestFromEach(hosts, { clock, signal }, listHost, (host) => unreachable.push(host));
  return { pins, unreachable };
}
