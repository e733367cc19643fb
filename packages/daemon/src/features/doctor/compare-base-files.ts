/**
 * The daemon side of `quarry doctor --verify`: finds the signed image for each of Nova's base files and verifies the
 * file against it.
 */
import { resolve } from 'node:path';
import { asImage, rawImageRef, imageKeyOf } from '@quarry/content';
import type { ImageRef } from '@quarry/content';
import { findManifest, usableRecords, type ClusterImages } from '@quarry/download';
import type { Compute } from '@quarry/image';
import { verifyBaseFiles, type SignedForms } from '@quarry/nova';
import type { BaseFileVerdict } from '@quarry/nova/host';
import { messageOf, type Abortable } from '@quarry/runtime';
import type { Config } from '../../config/config.ts';
import { novaSectionOf } from '../../config/nova-section.ts';
import type { WorkOptions } from '../../control/control-call.ts';
import { findSignedRawImage } from '../../images/find-signed-raw-image.ts';
import type { ImageLabels } from '../../images/image-names.ts';
import type { OffersDeps } from '../../images/offers.ts';

interface CompareDeps extends OffersDeps {
  readonly config: Config;
  readonly swarm: OffersDeps['swarm'] & Pick<ClusterImages, 'listRecords'>;
  readonly labels: Pick<ImageLabels, 'all'>;
  readonly compute: Compute;
}

/**
 * Resolves to an empty list on a daemon without a gateway, which does not serve Nova and has no base files. Rejects
 * with the signal's reason.
 */
export async function compareBaseFiles(
  node: CompareDeps,
  { signal, onProgress }: WorkOptions,
): Promise<readonly BaseFileVerdict[]> {
  const { config, catalog, swarm, labels } = node;
  if (config.gateway.glance === '') return [];
  const directory = resolve(novaSectionOf(config).instancesPath, '_base');
  try {
    const own = await Array.fromAsync(catalog.listRecords({ signal }), asImage);
    const records = [...own, ...(await swarm.listRecords({ signal }))];
    const images = [...records.map(({ ref }) => ref), ...labels.all().map(([ref]) => ref as ImageRef)];
    return await verifyBaseFiles({ ...node, findSigned: (...args) => findSigned(node, ...args) }, directory, {
      images,
      signal,
      onProgress: (progress) => onProgress?.({ step: 'verifying the base file of', ...progress }),
    });
  } catch (error) {
    signal.throwIfAborted();
    return [{ path: directory, image: undefined, result: 'unchecked', reason: messageOf(error) }];
  }
}

/**
 * Finds the key of a signed image and its signed raw image. If the only record was signed with an earlier cluster key,
 * it is not trusted, and only provides the size and hash for querying the seeder.
 */
async function findSigned(deps: OffersDeps, ref: ImageRef, { signal }: Abortable): Promise<SignedForms> {
  const { catalog, swarm, trust } = deps;
  const own = [...(await catalog.findRecords(ref)), ...(await catalog.findRecords(rawImageRef(ref)))];
  const record =
    own.find((one) => usableRecords([one], trust, one).length > 0) ??
    usableRecords(await swarm.findRecords(ref, { signal }), trust, { ref })[0] ??
    own[0];
  const key = record && imageKeyOf(asImage(record));
  if (!key) throw new Error('the image is deleted, unsigned, or private and no longer cached on this host');
  const rawImage = await findSignedRawImage(deps, record, { signal });
  if (rawImage || (await findManifest(deps, { ...key, dedupScope: undefined }, { searchMs: 0, signal })))
    return { key, rawImage };
  throw new Error('the image is private, and its cached data on this host is corrupt or incomplete');
}
