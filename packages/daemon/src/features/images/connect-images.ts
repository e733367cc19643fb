import { DaemonError } from '../../common/daemon-error.ts';
import * as api from '../../control/control-api.ts';
import { sizeOf, textOf } from '../../control/control-call.ts';
import { listImages } from '../../images/list-images.ts';
import { affectedImages, isGroup, previewPurge, purgeImages } from '../../images/purge-images.ts';
import type { Node } from '../../node/node.ts';

export function connectImages(node: Node): void {
  node.serve(api.listImages, async ({ args, signal }) => {
    await node.names.learn({ signal });
    const byDemand = args.byDemand === 'true';
    if (byDemand) await node.demand.refresh({ signal });
    const listed = await listImages({ ...node, listRecords: (options) => node.swarm.listRecords(options) }, { signal });
    return byDemand ? listed.toSorted((a, b) => b.perDay - a.perDay) : listed;
  });
  servePurge(node);
  serveCache(node);
}

function servePurge(node: Node): void {
  const { images } = node;
  const findPurged = async (args: { readonly what?: unknown }): Promise<string> => {
    const what = textOf(args, 'what');
    return isGroup(what) ? what : await node.names.find(what, { isLocal: true });
  };
  node.serve(api.purgeImages, async ({ args, signal }) => {
    if (args.isClusterWide === true && node.self.role !== 'seeder')
      throw new DaemonError(
        'DAEMON_BAD_REQUEST',
        'only a seeder deletes images in the whole cluster. Run the command there',
      );
    return await purgeImages(
      {
        ...node,
        forget: (ref) => images.forget(ref, 'purged'),
        publishTombstone: (record) => images.publishTombstone(record, { isPurge: true }),
      },
      { what: await findPurged(args), isClusterWide: args.isClusterWide === true },
      { signal },
    );
  });
  node.serve(api.previewPurge, async ({ args, signal }) => previewPurge(node, await findPurged(args), { signal }));
}

function serveCache(node: Node): void {
  const { store, metrics } = node;
  const maxBytesOf = (args: { readonly maxBytes?: unknown }): number =>
    sizeOf(args, 'maxBytes') ?? node.config.cache.maxBytes;
  node.serve(api.verifyStore, ({ signal, onProgress }) =>
    store.verify({
      signal,
      onProgress: ({ checkedBytes, totalBytes }) =>
        onProgress?.({ step: 'verifying', doneBytes: checkedBytes, totalBytes }),
    }),
  );
  node.serve(api.evictPacks, async ({ args, signal }) => {
    const maxBytes = maxBytesOf(args);
    if (store.usage().storedBytes > maxBytes) await node.pins.giveWay(maxBytes);
    const report = await store.evict(maxBytes, { signal });
    metrics.count('quarry_cache_evicted_bytes_total', report.evictedBytes);
    return report;
  });
  node.serve(api.previewEviction, ({ args, signal }) =>
    affectedImages(node, store.evictable(maxBytesOf(args)), { signal }),
  );
}
