import type { ImageCatalog, ImageRecord, ImageRef } from '@quarry/content';
import type { Announcement } from '@quarry/tracker';
import { topicsOf } from './records.ts';

/**
 * Indexes the catalog's records by topic. Announces the records that a seeder has signed, but not this host's own
 * offers.
 */
export interface LocalImages {
  /** Loads the catalog and tracks its changes until the signal is aborted. */
  follow(catalog: Pick<ImageCatalog, 'listRecords' | 'onChange'>, signal: AbortSignal): Promise<void>;
  readonly byTopic: ReadonlyMap<string, readonly ImageRecord[]>;
  announcements(): Announcement[];
}

export function createLocalImages(deps: {
  readonly isTrusted: (record: ImageRecord) => boolean;
  readonly announce: (announcements: readonly Announcement[]) => void;
  readonly onRecords: (records: readonly ImageRecord[]) => void;
}): LocalImages {
  const topicsByRef = new Map<ImageRef, readonly string[]>();
  const byTopic = new Map<string, readonly ImageRecord[]>();

  const describe = (topic: string): Announcement => ({
    topic,
    hasRecord: byTopic.get(topic)?.some(deps.isTrusted) === true,
  });
  const set = (ref: ImageRef, records: readonly ImageRecord[]): string[] => {
    const before = topicsByRef.get(ref) ?? [];
    const now = records.map(topicsOf);
    for (const topic of before) byTopic.delete(topic);
    for (const [at, record] of records.entries()) {
      for (const topic of now[at] ?? []) byTopic.set(topic, [...(byTopic.get(topic) ?? []), record]);
    }
    if (records.length > 0) topicsByRef.set(ref, now.flat());
    else topicsByRef.delete(ref);
    deps.onRecords(records);
    return [...new Set([...before, ...now.flat()])];
  };
  return {
    byTopic,
    async follow(catalog, signal) {
      let changed: Set<ImageRef> | undefined = new Set();
      const stop = catalog.onChange((ref, records) => {
        changed?.add(ref);
        deps.announce(set(ref, records).map(describe));
      });
      signal.addEventListener('abort', stop);
      const listed = Map.groupBy(await Array.fromAsync(catalog.listRecords({ signal })), ({ ref }) => ref);
      for (const ref of changed) listed.delete(ref);
      changed = undefined;
      deps.announce([...listed].flatMap(([ref, records]) => set(ref, records)).map(describe));
    },
    announcements: () => Array.from(byTopic.keys(), describe).filter(({ hasRecord }) => hasRecord),
  };
}
