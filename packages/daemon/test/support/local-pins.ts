import type { ImageCatalog, PackCache } from '@quarry/content';
import { openPins } from '@quarry/pins';
import type { PinService } from '@quarry/pins';
import { createLifecycle, createVirtualClock, silentLogger } from '@quarry/runtime';
import { onTestFinished } from 'vitest';

/** Opens the pin service of a host without a network, which is enough for an operator's manual pins. */
export async function openLocalPins(host: {
  readonly cache: PackCache;
  readonly catalog: ImageCatalog;
}): Promise<PinService> {
  const lifecycle = createLifecycle();
  onTestFinished(() => lifecycle.close());
  const deps = {
    cache: host.cache,
    catalog: host.catalog,
    clock: createVirtualClock(),
    logger: silentLogger,
    network: { handle() {} },
  };
  return (await openPins(deps as unknown as Parameters<typeof openPins>[0], lifecycle)).pins;
}
