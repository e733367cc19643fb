import { once } from 'node:events';
import { mkdir } from 'node:fs/promises';
import type { AddressInfo } from 'node:net';
import { systemClock, type Clock, type Lifecycle } from '@quarry/runtime';
import { createEmbeddedGlance, type EmbeddedGlance, type EmbeddedGlanceOptions } from './embedded-glance.ts';

export type { ImageJson } from './image-json.ts';
export { hashUpload } from './uploads.ts';

type ServeOptions = Partial<EmbeddedGlanceOptions> &
  Pick<EmbeddedGlanceOptions, 'token' | 'storeDirectory'> & { readonly clock?: Clock };

/** Runs the embedded Glance on a free loopback port until `lifecycle` closes. Creates its store directory if missing. */
export async function serveGlance(
  { clock = systemClock, ...options }: ServeOptions,
  lifecycle: Lifecycle,
): Promise<EmbeddedGlance & { readonly url: string }> {
  await mkdir(options.storeDirectory, { recursive: true });
  const glance = createEmbeddedGlance({ clock }, { readDelayMs: 0, images: [], ...options });
  const { server } = glance;
  await once(server.listen(0, '127.0.0.1'), 'listening');
  lifecycle.onClose('Glance', () => server.close().closeAllConnections());
  return Object.assign(glance, {
    url: `${options.tls ? 'https' : 'http'}://127.0.0.1:${(server.address() as AddressInfo).port}`,
  });
}
