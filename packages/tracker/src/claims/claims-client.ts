import { imageLocator } from '@quarry/content';
import type { ImageKey, ImageReads, PackStore } from '@quarry/content';
import type { Clock, Random } from '@quarry/runtime';
import type { OriginLimit } from '../quota/quota-messages.ts';
import type { TrackerClient } from '../service.ts';
import { claimChannel } from './claims-messages.ts';
import type { ClaimNotice, ClaimUpdate } from './claims-messages.ts';
import { beginTurn } from './read-turn.ts';
import { waitForTurn } from './wait-for-turn.ts';

export interface ClaimsDeps {
  readonly clock: Clock;
  readonly random: Random;
  readonly store: Pick<PackStore, 'access'>;
  /** The limit on reads from the origin, for which a reader may have to wait: `QuotaClient.status()?.limit`. */
  readonly limit: () => OriginLimit | undefined;
  /** No host publishes a deleted image, so this host does not wait for one. */
  readonly isDeleted: (image: ImageKey) => boolean;
}

/** The claim of one caller. It first waits, and then reads. */
export interface OwnClaim {
  readonly image: ImageKey;
  send(state: ClaimUpdate['state'], more?: Partial<Pick<ClaimUpdate, 'failed' | 'report'>>): void;
  listener?: { onConnect(): void; onNotice(notice: ClaimNotice): void };
}

export function createClaimsClient(client: TrackerClient, deps: ClaimsDeps): Pick<ImageReads, 'awaitTurn'> {
  const claims = new Map<number, OwnClaim>();
  let lastId = 0;
  const send = client.open(claimChannel, {
    onConnect() {
      for (const claim of claims.values()) claim.listener?.onConnect();
    },
    onNotice: (notice) => claims.get(notice.id)?.listener?.onNotice(notice),
  });
  return {
    async awaitTurn(image, options) {
      const [id, locator] = [(lastId += 1), imageLocator(image)];
      const claim: OwnClaim = {
        image,
        send(state, { failed, report = new Uint8Array(0) } = {}) {
          if (claims.has(id)) send({ id, locator, state, failed, report });
          if (state === 'ended') claims.delete(id);
        },
      };
      options.signal.throwIfAborted();
      claims.set(id, claim);
      return waitForTurn(claim, client, deps, options, (isAwaited) => beginTurn(claim, client.self, deps, isAwaited));
    },
  };
}
