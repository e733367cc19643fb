/**
 * Access control for image keys. A pin request for a private image contains the image's key, so every outgoing request
 * passes through this wrapper.
 */
import { asImage, publicScope } from '@quarry/content';
import type { ImageRef, PeerId } from '@quarry/content';
import { NOT_APPROVED } from './groups.ts';
import type { HostGroups } from './groups.ts';
import { nameOfPin, refusedStatus } from './pin.ts';
import type { PinOwner, PinStatus, WantedPin } from './pin.ts';
import type { RequestPins } from './pin-calls.ts';

export interface KeyGuardDeps {
  readonly isSeeder: boolean;
  /** Whether the peer is this host or a seeder, both of which already have the key. */
  readonly trustsPeer: (peer: string) => boolean;
  readonly hostList: Pick<HostGroups, 'groupOf'>;
  /** Logs the disclosure of a key. Called before the key is sent, and must not reject. */
  readonly recordKey: (host: PeerId, image: ImageRef, owner: PinOwner) => Promise<void>;
}

/**
 * Wraps `requestPins` so that only a seeder sends image keys, and only to approved hosts or to the host that shelved
 * the instance. Any other pin of a private image is reported as refused and is never sent to the host.
 */
export function guardKeys(deps: KeyGuardDeps, requestPins: RequestPins): RequestPins {
  const findRefusalReason = (host: PeerId, { record, shelvedOn }: WantedPin): string | undefined => {
    if (record.dedupScope === publicScope) return undefined;
    if (!deps.isSeeder) return 'only a seeder can request this kind of pin. Run the command on a seeder';
    return shelvedOn?.host === host || deps.hostList.groupOf(host) !== undefined ? undefined : NOT_APPROVED;
  };
  return async (host, request, options) => {
    if (deps.trustsPeer(host)) return await requestPins(host, request, options);
    const add: WantedPin[] = [];
    const refused: PinStatus[] = [];
    for (const pin of request.add ?? []) {
      const reason = findRefusalReason(host, pin);
      if (reason === undefined) add.push(pin);
      else refused.push(refusedStatus({ ...nameOfPin(pin), requester: '' }, reason));
    }
    const withKeys = add.filter(({ record }) => record.dedupScope !== publicScope);
    await Promise.all(withKeys.map(({ owner, record }) => deps.recordKey(host, asImage(record).ref, owner)));
    const answer = await requestPins(host, { ...request, add }, options);
    return { ...answer, pins: [...refused, ...answer.pins] };
  };
}
