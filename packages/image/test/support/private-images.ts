import { createHash } from 'node:crypto';
import { dedupScope, imageRef } from '@quarry/content';
import type { DedupScope } from '@quarry/content';
import { ingestImage } from '../../src/index.ts';
import type { IngestBase, IngestDeps, IngestResult } from '../../src/index.ts';
import { streamOf } from './streams.ts';

export const GOLDEN_SCOPE = dedupScope('project:golden');
export const TENANT_SCOPE = dedupScope('project:tenant');

/** Ingests a private image, and returns a result that can serve as the base image of another ingest. */
export async function ingestPrivate(
  node: IngestDeps,
  name: string,
  bytes: Uint8Array,
  { scope = TENANT_SCOPE, base }: { readonly scope?: DedupScope; readonly base?: IngestBase } = {},
): Promise<IngestResult & IngestBase> {
  const hash = { algorithm: 'sha256', value: createHash('sha256').update(bytes).digest('hex') } as const;
  const image = { ref: imageRef(name), dedupScope: scope, imageBytes: bytes.length };
  const source = { ...image, expectedHash: hash, bytes: streamOf(new Uint8Array(bytes)) };
  const result = await ingestImage(node, source, { base });
  const { secret } = result.record;
  if (!secret) throw new Error(`image ${name} is not private`);
  return { ...result, key: { ...image, hash, secret } };
}
