import * as api from '../../control/control-api.ts';
import { sizeOf } from '../../control/control-call.ts';
import { listImages } from '../../images/list-images.ts';
import { affectedImages } from '../../images/purge-images.ts';
import type { Node } from '../../node/node.ts';
import { showUsage } from './api.ts';
import { servePurge } from './serve-purge.ts';
import { usageByProject } from './usage-by-project.ts';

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
  node.serve(showUsage, ({ signal }) => usageByProject(disk, { signal }));
  const purging = servePurge(node);
  node.addRoutes(purging.routes);
  node.onStart(purging.start);
  node.onClose(purging.close);
  serveCache(node);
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
