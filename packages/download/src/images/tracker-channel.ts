import { abortable } from '@quarry/runtime';
import type { Abortable, Clock } from '@quarry/runtime';
import { imageChannel, MAX_IMAGE_ITEMS } from '@quarry/tracker';
import type { CurrentTracker, TrackerClient } from '@quarry/tracker';
import type { ImageUpdate, Lookup, LookupAnswer, RelayedTombstone } from '@quarry/tracker';

/** Delay before repeating a lookup that returned an incomplete response. */
const RETRY_MS = 200;

export interface TrackerChannel {
  send(update: Partial<ImageUpdate>): void;
  /**
   * Queries the tracker, waiting for one to be available. Retries until the response is complete or `suffices` accepts
   * it.
   */
  lookUp(
    lookup: Omit<Lookup, 'id'>,
    options: Abortable & { readonly suffices?: (answer: LookupAnswer) => boolean },
  ): Promise<LookupAnswer>;
}

export function openTrackerChannel(
  { tracker, clock }: { readonly tracker: TrackerClient; readonly clock: Clock },
  events: { onConnect(current: CurrentTracker): void; onTombstone(tombstone: RelayedTombstone): void },
): TrackerChannel {
  const pending = new Map<number, { readonly lookup: Lookup; readonly resolve: (answer: LookupAnswer) => void }>();
  let lastId = 0;
  const sendUpdate = tracker.open(imageChannel, {
    onConnect(current) {
      events.onConnect(current);
      send({ lookups: Array.from(pending.values(), ({ lookup }) => lookup) });
    },
    onNotice({ tombstones, answer }) {
      for (const tombstone of tombstones) events.onTombstone(tombstone);
      if (answer) pending.get(answer.id)?.resolve(answer);
    },
  });
  const send: TrackerChannel['send'] = ({ tombstones = [], announcements = [], lookups = [] }) => {
    for (let at = 0; at < Math.max(tombstones.length, announcements.length, lookups.length); at += MAX_IMAGE_ITEMS) {
      const page = <T>(items: readonly T[]): T[] => items.slice(at, at + MAX_IMAGE_ITEMS);
      sendUpdate({ tombstones: page(tombstones), announcements: page(announcements), lookups: page(lookups) });
    }
  };
  return {
    send,
    async lookUp({ topic, wants }, { signal, suffices }) {
      for (;;) {
        const lookup = { topic, wants, id: (lastId += 1) };
        const answer = await abortable<LookupAnswer>(signal, (resolve) => {
          pending.set(lookup.id, { lookup, resolve });
          send({ lookups: [lookup] });
          return () => {};
        }).finally(() => pending.delete(lookup.id));
        if (!answer.isIncomplete || suffices?.(answer)) return answer;
        await clock.sleep(RETRY_MS, { signal });
      }
    },
  };
}
