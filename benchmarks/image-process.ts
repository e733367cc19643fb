// Runs one ingest or rebuild as the JSON in the first argument says, and prints a Sample. It does the same once before the
// clock starts, because the code of a daemon is compiled and its threads run.
import { generateKeyPairSync, sign } from 'node:crypto';
import { rmSync } from 'node:fs';
import { basename, dirname, join } from 'node:path';
import { imageRef, publicDomain } from '@quarry/content';
import type { Signer } from '@quarry/content';
import { createCompute, ingestFromOrigin, rebuildImage } from '@quarry/image';
import { createDirectoryOrigin } from '@quarry/origin';
import { silentLogger, systemClock, systemRandom } from '@quarry/runtime';
import { createDiskStore } from '@quarry/store';
import type { DiskStore } from '@quarry/store';
import { warm, warmAll } from './files.ts';

export interface ImageOrder {
  readonly doing: 'ingest' | 'rebuild';
  /** The store's directory. */
  readonly store: string;
  /** The image to ingest, or where to rebuild it. */
  readonly path: string;
  /** Whether all is on the disk at the end. Otherwise the store does not sync at all, like `cp`. */
  readonly isDurable: boolean;
}

const NEVER = 2 ** 50;
const { signal } = new AbortController();
const order = JSON.parse(process.argv[2] ?? '') as ImageOrder;

function createSigner(): Signer {
  const { publicKey, privateKey } = generateKeyPairSync('ed25519');
  const raw = publicKey.export({ format: 'der', type: 'spki' }).subarray(-32);
  return { publicKey: new Uint8Array(raw), sign: async (bytes) => sign(null, bytes, privateKey) };
}

const compute = createCompute({ clock: systemClock });

async function ingest({ packs: store, images: catalog }: DiskStore, path: string): Promise<void> {
  const { isDurable } = order;
  const origin = createDirectoryOrigin({ clock: systemClock }, { directory: dirname(path) });
  const image = await origin.describe(imageRef(basename(path)));
  const deps = { store, catalog, origin, signer: createSigner(), clock: systemClock, logger: silentLogger, compute };
  await ingestFromOrigin(deps, image, { domain: publicDomain, isDurable });
  await origin.close();
}

/** The one image that was ingested into this store. */
async function rebuild({ packs: store, images: catalog }: DiskStore, path: string): Promise<void> {
  for await (const record of catalog.listRecords()) {
    const manifest = await catalog.findManifest(record.manifest);
    if (!manifest) throw new Error(`the store has no manifest ${record.manifest}`);
    const deps = { store, random: systemRandom, logger: silentLogger, compute };
    return void (await rebuildImage(deps, manifest, path, { isDurable: order.isDurable }));
  }
  throw new Error('nothing was ingested into this store');
}

/** The same operation, before the clock starts. Returns where what it wrote lies. */
async function practise(): Promise<string> {
  const place = `${order.doing === 'ingest' ? order.store : order.path}-practice`;
  if (order.doing === 'rebuild') await rebuild(store, place);
  else {
    const practice = await createDiskStore(
      { clock: systemClock, logger: silentLogger },
      { ...options, directory: place },
    );
    await ingest(practice, order.path);
    await practice.close();
  }
  return place;
}

const lazy = { syncBytes: NEVER, syncDelayMs: 2 ** 30, maxUnsyncedBytes: NEVER };
const options = { directory: order.store, ...(order.isDurable ? {} : lazy) };
const store = await createDiskStore({ clock: systemClock, logger: silentLogger }, options);
const practice = await practise();
await (order.doing === 'ingest' ? warm(order.path, signal) : warmAll(join(order.store, 'packs'), signal));
// This frees memory, which the measured operation uses. A virtual machine would have to wait for other memory.
rmSync(practice, { recursive: true });
const cpuBefore = process.cpuUsage();
const startMs = systemClock.now();
await (order.doing === 'ingest' ? ingest(store, order.path) : rebuild(store, order.path));
const seconds = (systemClock.now() - startMs) / 1000;
const { user, system } = process.cpuUsage(cpuBefore);
const peakRssMiB = process.resourceUsage().maxRSS / 1024;
console.log(JSON.stringify({ seconds, cpuSeconds: (user + system) / 1e6, peakRssMiB }));
await compute.close();
await store.close();
