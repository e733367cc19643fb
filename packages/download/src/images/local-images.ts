import type { ImageCatalog, ImageRecord, ImageRef } from '@quarry/content';
import type { Announcement } from '@quarry/tracker';
import type { SealedStore } from './images-port.ts';
import { topicsOf } from './records.ts';

/** Maximum number of sealed copies to announce. */
const MAX_KEPT = 8192;

/** The records in the catalog by topic, and the sealed copies. It announces each change. */
export interface LocalImages {
  /** Reads the catalog, and follows its changes until the signal aborts. */
  follow(catalog: Pick<ImageCatalog, 'listRecords' | 'onChange'>, signal: AbortSignal): Promise<void>;
  readonly byTopic: ReadonlyMap<string, readonly ImageRecord[]>;
  setKept(copies: ReturnType<SealedStore['list']>): void;
  announcements(): Announcement[];
}

export function createLocalImages(deps: {
  readonly isTrusted: (record: ImageRecord) => boolean;
  readonly announce: (announcements: readonly Announcement[]) => void;
  readonly onRecords: (records: readonly ImageRecord[]) => void;
}): LocalImages {
  const topicsByRef = new Map<ImageRef, readonly string[]>();
  const byTopic = new Map<string, readonly ImageRecord[]>();
  let kept = new Set<string>();
  const describe = (topic: string): Announcement => {
    const records = byTopic.get(topic);
    if (records) return { topic, has: records.some(deps.isTrusted) ? 'trusted' : 'record' };
    return { topic, has: kept.has(topic) ? 'sealed' : 'nothing' };
  };
  const set = (ref: ImageRef, records: readonly ImageRecord[]): string[] => {
    const [before, now] = [topicsByRef.get(ref) ?? [], records.map(topicsOf)];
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
    setKept(copies) {
      // The latest copy of each author comes first, so one author cannot displace the copies of others.
      const byAuthor = [...Map.groupBy(copies, ({ author }) => author).values()];
      const ranked = byAuthor.flatMap((all) => all.map(({ locator }, at) => ({ locator, age: all.length - at })));
      const before = kept;
      ranked.sort((a, b) => a.age - b.age);
      kept = new Set(ranked.slice(0, MAX_KEPT).map(({ locator }) => locator));
      deps.announce([...kept.symmetricDifference(before)].map(describe));
    },
    announcements: () => [...new Set([...byTopic.keys(), ...kept])].map(describe),
  };
}
