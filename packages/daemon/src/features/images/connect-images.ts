import { DaemonError } from '../../common/daemon-error.ts';
import * as api from '../../control/control-api.ts';
import { sizeOf, textOf } from '../../control/control-call.ts';
import { listImages } from '../../images/list-images.ts';
import { affectedImages, isGroup, previewPurge, purgeImages } from '../../images/purge-images.ts';
import type { Node } from '../../node/node.ts';

export function connectImages(node: Node): void {
  const { disk, cluster, images } = node;
  node.serve(api.listImages, async ({ args, signal }) => {
    await images.names.learn({ signal });
    const byDemand = args.byDemand === 'true';
    if (byDemand) await images.demand.refresh({ signal });
    const listed = await listImages(
      {
        cache: disk.cache,
        catalog: disk.catalog,
        signer: disk.signer,
        trust: cluster.trust,
        peerOfKey: cluster.peerOfKey,
        pins: images.pins,
        labels: images.labels,
        demand: images.demand,
        listRecords: (options) => cluster.swarm.listRecords(options),
      },
      { signal },
    );
    return byDemand ? listed.toSorted((a, b) => b.perDay - a.perDay) : listed;
  });
  servePurge(node);
  serveCache(node);
}

function servePurge(node: Node): void {
  const { disk, images } = node;
  const { cache, catalog } = disk;
  const { imageLifecycle, labels } = images;
  const findPurged = async (args: { readonly what?: unknown }): Promise<string> => {
    const what = textOf(args, 'what');
    return isGroup(what) ? what : await images.names.find(what, { isLocal: true });
  };
  node.serve(api.purgeImages, async ({ args, signal }) => {
    if (args.isClusterWide === true && disk.self.role !== 'seeder')
      throw new DaemonError(
        'DAEMON_BAD_REQUEST',
        'only a seeder can delete images cluster-wide. Run the command on a seeder',
      );
    return await purgeImages(
      {
        cache,
        catalog,
        forget: (ref) => imageLifecycle.forget(ref, 'purged'),
        publishTombstone: (record) => imageLifecycle.publishTombstone(record, { isPurge: true }),
      },
      { what: await findPurged(args), isClusterWide: args.isClusterWide === true },
      { signal },
    );
  });
  node.serve(api.previewPurge, async ({ args, signal }) =>
    previewPurge({ cache, catalog, labels }, await findPurged(args), { signal }),
  );
}

function serveCache(node: Node): void {
  const { base, disk, images, metrics } = node;
  const { cache } = disk;
  const maxBytesOf = (args: { readonly maxBytes?: unknown }): number =>
    sizeOf(args, 'maxBytes') ?? base.config.cache.maxBytes;
  node.serve(api.verifyCache, ({ signal, onProgress }) =>
    cache.verify({
      signal,
      onProgress: ({ checkedBytes, totalBytes }) =>
        onProgress?.({ step: 'verifying', doneBytes: checkedBytes, totalBytes }),
    }),
  );
  node.serve(api.evictPacks, async ({ args, signal }) => {
    const maxBytes = maxBytesOf(args);
    if (cache.usage().cachedBytes > maxBytes) await images.pins.makeSpace(maxBytes);
    const report = await cache.evict(maxBytes, { signal });
    metrics.count('quarry_cache_evicted_bytes_total', report.evictedBytes);
    return report;
  });
  const affectedDeps = { cache, catalog: disk.catalog, labels: images.labels };
  node.serve(api.previewEviction, ({ args, signal }) =>
    affectedImages(affectedDeps, cache.evictable(maxBytesOf(args)), { signal }),
  );
}
