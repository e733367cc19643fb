import { createHash } from 'node:crypto';
import { mkdtemp, rm, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { serveGlance as serve, type EmbeddedGlance } from '@quarry/rig';
import { createLifecycle, systemClock, type Clock } from '@quarry/runtime';

export const ID = '3f1e2d4c-0000-4000-8000-00000000000a';
export const TOKEN = 'secret';
/** A project without administrator rights. */
export const TENANT = { token: 'tenant-secret', project: 'beta' };

type Requesting = Omit<RequestInit, 'headers'> & { readonly headers?: Readonly<Record<string, string>> };

export interface ServedGlance {
  readonly glance: EmbeddedGlance;
  readonly url: string;
  /** Sends a request with a valid token. */
  request(path: string, init?: Requesting): Promise<Response>;
  stop(): Promise<void>;
}

/**
 * Starts the embedded Glance on a free loopback port, with one image named `base` that has the ID `ID` and contains
 * `bytes`.
 */
export async function serveGlance(
  bytes: Uint8Array,
  { clock = systemClock, workers }: { readonly clock?: Clock; readonly workers?: number } = {},
): Promise<ServedGlance> {
  const directory = await mkdtemp(join(tmpdir(), 'quarry-embedded-'));
  await writeFile(join(directory, ID), bytes);
  const sha512 = createHash('sha512').update(bytes).digest('hex');
  const images = [{ id: ID, name: 'base', sizeBytes: bytes.length, sha512, visibility: 'public' }] as const;
  const projects = new Map([[TENANT.token, TENANT.project]]);
  const lifecycle = createLifecycle();
  const glance = await serve({ clock, token: TOKEN, projects, storeDirectory: directory, workers, images }, lifecycle);
  const { url } = glance;
  return {
    glance,
    url,
    request: (path, init) => fetch(`${url}${path}`, { ...init, headers: { 'x-auth-token': TOKEN, ...init?.headers } }),
    async stop() {
      await lifecycle.close();
      await rm(directory, { recursive: true });
    },
  };
}
