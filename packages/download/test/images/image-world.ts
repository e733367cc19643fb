// A test cluster whose hosts run real trackers and image services in one process, on a virtual clock.
import { createPrivateKey, createPublicKey, sign } from 'node:crypto';
import { createManifestBuilder, createPackDescriptor, digestOf, dedupScope, fixed64k, imageRef } from '@quarry/content';
import { publicScope, signImageRecord } from '@quarry/content';
import type { ImageCatalog, ImageKey, ImageRecord, Manifest, PackDescriptor, PackCache, PeerId } from '@quarry/content';
import type { Signer } from '@quarry/content';
import { silentLogger } from '@quarry/runtime';
import { imageChannel, serveImages } from '@quarry/tracker';
import type { ImageNotice, ImageUpdate } from '@quarry/tracker';
import { createMemoryImageCatalog, createMemoryPackCache } from '../../../content/test/memory/index.ts';
import { createLocalCluster } from '../../../tracker/test/support/local-cluster.ts';
import type { HostOptions, LocalHost } from '../../../tracker/test/support/local-cluster.ts';
import { blobRequest } from '../../src/images/blob-messages.ts';
import type { BlobRequest } from '../../src/images/blob-messages.ts';
import { createClusterImages } from '../../src/images/cluster-images.ts';
import type { ClusterImages, ImageHandlers } from '../../src/images/images-port.ts';

export interface TestImage {
  readonly key: ImageKey;
  readonly manifest: Manifest;
  readonly descriptors: readonly PackDescriptor[];
}

export interface Host extends LocalHost {
  readonly signer: Signer;
  readonly images: ClusterImages;
  readonly catalog: ImageCatalog;
  readonly cache: PackCache;
  readonly tombstoned: { readonly key: ImageKey; readonly publishers: readonly Uint8Array[] }[];
  /** The records for which a peer reported that it found no source. */
  readonly withoutSource: { readonly record: ImageRecord; readonly peer: PeerId }[];
  readonly banned: PeerId[];
}

/** A malicious cluster member whose requests and responses are scripted by the test. */
export interface HostileHost extends LocalHost {
  readonly signer: Signer;
  readonly notices: ImageNotice[];
  send(update: Partial<ImageUpdate>): void;
  answer(name: string, answer: (request: BlobRequest) => Promise<Uint8Array> | Uint8Array): void;
  sendQuery(host: { readonly peer: PeerId }, name: string, request: BlobRequest): Promise<Uint8Array>;
}

type Disk = Partial<Pick<Host, 'catalog' | 'cache'>>;
type Handlers = Partial<Pick<ImageHandlers, 'mayDownload' | 'findOwnTokens' | 'onSignRequest'>>;

export const never = (): Promise<never> => new Promise(() => {});
const hex = (bytes: Uint8Array): string => Buffer.from(bytes).toString('hex');

function signerOf(name: string): Signer {
  const der = Buffer.concat([Buffer.from('302e020100300506032b657004220420', 'hex'), digestOf(Buffer.from(name))]);
  const key = createPrivateKey({ key: der, format: 'der', type: 'pkcs8' });
  return {
    publicKey: new Uint8Array(createPublicKey(key).export({ type: 'spki', format: 'der' }).subarray(-32)),
    sign: async (bytes) => new Uint8Array(sign(null, bytes, key)),
  };
}

const clusterKey = signerOf('cluster');
export const trust = { keys: [clusterKey.publicKey] };
const hostSigner = (name: string): Signer => ({
  ...signerOf(name),
  authority: name.startsWith('seeder') ? clusterKey : undefined,
});

/** Signs as the host named "seeder", even if that host is not running. */
export const seederSigner: Signer = hostSigner('seeder');

/**
 * Builds a test image. `content` changes its chunks, `salt` changes only its private packs, and `version` changes its
 * hash.
 */
export function imageOf(
  name: string,
  { isPrivate = false, packs = 2, chunks = 2, content = '', salt = 0, version = 0 } = {},
): TestImage {
  const owner = isPrivate ? dedupScope('project:p1') : publicScope;
  const builder = createManifestBuilder({ dedupScope: owner, chunker: fixed64k });
  const descriptors = Array.from({ length: packs }, (_, at) => {
    const digests = Array.from({ length: chunks }, (_, i) => digestOf(Buffer.from(`${name} ${content} ${at} ${i}`)));
    const parts = { dedupScope: owner, digests: Buffer.concat(digests), lengths: digests.map(() => 65_536) };
    const pack = createPackDescriptor({ ...parts, salt: isPrivate ? new Uint8Array(256).fill(salt) : undefined });
    for (let chunk = 0; chunk < chunks; chunk += 1) builder.addChunk(pack.id, chunk, 65_536);
    if (pack.secret) builder.addSecret(pack.id, pack.secret);
    return pack;
  });
  const hash = { algorithm: 'sha256', value: hex(digestOf(Buffer.from(`${name} ${version}`))) } as const;
  const manifest = builder.build({ hash });
  return { key: { ref: imageRef(name), imageBytes: manifest.imageBytes, hash }, manifest, descriptors };
}

export function recordOf({ key, manifest }: TestImage, signer: Signer, publishedAtMs = 0): Promise<ImageRecord> {
  return signImageRecord({ ...key, dedupScope: manifest.dedupScope, manifest: manifest.id, publishedAtMs }, signer);
}

/**
 * Stores the image's descriptors, manifest and record on a host. By default, the record is signed by a trusted seeder.
 */
export async function give(
  host: Pick<Host, 'cache' | 'catalog'>,
  image: TestImage,
  given?: ImageRecord,
): Promise<ImageRecord> {
  const record = given ?? (await recordOf(image, seederSigner));
  for (const descriptor of image.descriptors) await host.cache.addPack(descriptor);
  await host.catalog.putManifest(image.manifest);
  await host.catalog.putRecord(record);
  return record;
}

/** Looks up the record, the manifest and all descriptors, as a download would. */
export async function resolve({ images }: Pick<Host, 'images'>, { key, manifest: { dedupScope: owner } }: TestImage) {
  const [record] = await images.findRecords(key.ref, { ...key, dedupScope: owner });
  const manifest = record && (await images.findManifest(record.manifest));
  const ids: (string | undefined)[] = [];
  for (let at = 0; manifest && at < manifest.packs.length; at += 8) {
    const requested = manifest.packs
      .slice(at, at + 8)
      .map((id) => images.findDescriptor(id, { secret: manifest.secrets.get(id) }));
    ids.push(...(await Promise.all(requested)).map((descriptor) => descriptor?.id));
  }
  return { manifest: manifest?.id, packs: ids };
}

export const partsOf = ({ manifest }: TestImage) => ({ manifest: manifest.id, packs: manifest.packs });

/** Hosts whose names start with "seeder" are seeders. By default, Glance allows every host to download every image. */
export function createImageWorld() {
  const cluster = createLocalCluster();
  const { clock, random } = cluster;
  const hosts = new Map<PeerId, Host>();
  const join = (name: string, options: HostOptions) => {
    const local = cluster.add(name, { role: name.startsWith('seeder') ? 'seeder' : 'node', ...options });
    return { ...local, signer: hostSigner(name) };
  };
  /** Advances the virtual clock until the promise settles, and returns its value and the elapsed time. */
  const timed = async <T>(work: Promise<T>, limitMs = 60_000): Promise<{ value: T; ms: number }> => {
    const beganAtMs = clock.now();
    let endedAtMs: number | undefined;
    work.finally(() => (endedAtMs = clock.now())).catch(() => {});
    while (endedAtMs === undefined && clock.now() < beganAtMs + limitMs) await clock.advance(50);
    if (endedAtMs === undefined) throw new Error(`the call did not finish within ${limitMs} ms`);
    return { value: await work, ms: endedAtMs - beganAtMs };
  };
  const run = async <T>(work: Promise<T>, limitMs?: number): Promise<T> => (await timed(work, limitMs)).value;

  const add = async (name: string, options: HostOptions & Disk & Handlers = {}) => {
    const local = join(name, options);
    const { catalog = createMemoryImageCatalog(), cache = createMemoryPackCache() } = options;
    const seen: Pick<Host, 'tombstoned' | 'withoutSource' | 'banned'> = {
      tombstoned: [],
      withoutSource: [],
      banned: [],
    };
    const images = createClusterImages({
      network: local.network,
      tracker: local.client,
      signer: local.signer,
      catalog,
      cache,
      clock,
      random,
      logger: silentLogger,
      trust,
      ban: (peer) => void seen.banned.push(peer),
      fetcher: {
        async holdings(packs) {
          const holders = [...hosts.values()].filter((host) => packs.some(({ pack }) => host.cache.access(pack)));
          return new Map(
            holders.map(({ peer }) => [peer, { whole: new Map(), partial: packs.map(({ pack }) => pack) }]),
          );
        },
      },
    });
    serveImages(local.tracker);
    await images.start({
      mayDownload: options.mayDownload ?? (async () => true),
      findOwnTokens: options.findOwnTokens ?? (async () => ({})),
      onTombstoned: (_, key, publishers) => void seen.tombstoned.push({ key, publishers }),
      onSignRequest: options.onSignRequest ?? (async () => ({ state: 'refused', reason: 'no origin', workedBytes: 0 })),
      onUpload() {},
      onNoSource: (record, peer) => void seen.withoutSource.push({ record, peer }),
    });
    const kill = (): void => {
      images.close();
      local.kill();
      hosts.delete(local.peer);
    };
    const host: Host = { ...local, ...seen, images, catalog, cache, kill };
    hosts.set(host.peer, host);
    local.start();
    return host;
  };
  const addHostile = (name: string, options: HostOptions = {}, serve = serveImages): HostileHost => {
    const local = join(name, options);
    const notices: ImageNotice[] = [];
    const send = local.client.open(imageChannel, { onNotice: (notice) => void notices.push(notice) });
    serve(local.tracker);
    local.start();
    return {
      ...local,
      notices,
      send: (update) => send({ tombstones: [], announcements: [], lookups: [], ...update }),
      answer: (call, answer) =>
        void local.network.handle(`images/${call}`, { maxRequestBytes: 1024 }, async ({ bytes }) =>
          answer(blobRequest.decode(bytes)),
        ),
      async sendQuery({ peer }, call, request) {
        await local.network.dial(peer, []);
        const options = { maxBytes: 2 ** 26 };
        return new Uint8Array(await local.network.call(peer, `images/${call}`, blobRequest.encode(request), options));
      },
    };
  };
  /** Builds a valid host name from a number. */
  const nameOf = (prefix: string, at: number): string => prefix + String(at).replaceAll('0', 'z');
  return {
    ...cluster,
    add,
    addHostile,
    timed,
    run,
    addNodes: (count: number) => Promise.all(Array.from({ length: count }, (_, at) => add(nameOf('node', at)))),
    addHostiles: (count: number, options: HostOptions = {}) =>
      Array.from({ length: count }, (_, at) => addHostile(nameOf('bad', at), options)),
    /** Advances the clock so that the hosts can connect and announce their images. */
    settle: (ms = 300) => clock.advance(ms),
  };
}
