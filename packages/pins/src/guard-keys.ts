/** The request for a pin of a private image contains the key of that image. So each request passes this wrapper. */
import { asImage, publicScope } from '@quarry/content';
import type { ImageRef, PeerId } from '@quarry/content';
import { NOT_APPROVED } from './groups.ts';
import type { HostGroups } from './groups.ts';
import { nameOfPin, refusedStatus } from './pin.ts';
import type { PinOwner, PinStatus, WantedPin } from './pin.ts';
import type { RequestPins } from './pin-calls.ts';

export interface KeyGuardDeps {
  readonly isSeeder: boolean;
  /** Whether the peer is this host, or a seeder. Such a peer has the key already. */
  readonly trustsPeer: (peer: string) => boolean;
  readonly hostList: Pick<HostGroups, 'groupOf'>;
  /** Called before a key is sent. Must not reject. */
  readonly recordKey: (host: PeerId, image: ImageRef, owner: PinOwner) => Promise<void>;
}

/**
 * Only a seeder sends keys, and only to approved hosts, or to the host that has shelved the snapshot. Other pins of
 * private images are answered as refused, without reaching the host.
 */
export function guardKeys(deps: KeyGuardDeps, requestPins: RequestPins): RequestPins {
  const findObstacle = (host: PeerId, { record, shelvedOn }: WantedPin): string | undefined => {
    if (record.dedupScope === publicScope) return undefined;
    if (!deps.isSeeder) return 'only a seeder can request such a pin. Run the command on a seeder';
    return shelvedOn?.host === host || deps.hostList.groupOf(host) !== undefined ? undefined : NOT_APPROVED;
  };
  return async (host, request, options) => {
    if (deps.trustsPeer(host)) return await requestPins(host, request, options);
    const add: WantedPin[] = [];
    const refused: PinStatus[] = [];
    for (const pin of request.add ?? []) {
      const reason = findObstacle(host, pin);
      if (reason === undefined) add.push(pin);
      else refused.push(refusedStatus({ ...nameOfPin(pin), requester: '' }, reason));
    }
    const withKeys = add.filter(({ record }) => record.dedupScope !== publicScope);
    await Promise.all(withKeys.map(({ owner, record }) => deps.recordKey(host, asImage(record).ref, owner)));
    const answer = await requestPins(host, { ...request, add }, options);
    return { ...answer, pins: [...refused, ...answer.pins] };
  };
}
